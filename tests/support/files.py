"""Files and folders owned by another user, with or without root."""

import os
lazy from pathlib import Path

lazy import pytest

from tests.support.prerequisites import can_give_files_away

STRANGER = 54321


def give_away(path: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Make a path belong to another user, and return its owner.

    Root changes the owner. Other users cannot, so the process's user ID is patched instead.
    """
    if can_give_files_away():
        os.chown(path, STRANGER, -1)
        return STRANGER
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: STRANGER)
    return owner
