"""Files and folders that belong to somebody else, whoever runs the tests."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

STRANGER = 54321


def give_away(path: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Have a path belong to another user than the one that runs this process; returns its owner.

    Root gives it away. Another user cannot, and becomes the other one for whoever asks the system.
    """
    if os.geteuid() == 0:
        os.chown(path, STRANGER, -1)
        return STRANGER
    owner = os.geteuid()
    monkeypatch.setattr(os, "geteuid", lambda: STRANGER)
    return owner
