"""The data directory of a running agent: made, judged, locked and cleared of what a crash left."""

from __future__ import annotations

import contextlib
import fcntl
import logging
import os
from pathlib import Path
from typing import TYPE_CHECKING

from agent.local.files import Folder
from agent.logs.lines import Value
from gossip.errors import ConfigError
from gossip.files import make_private_folder, remove_unfinished
from gossip.ownership import problem_with

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["data_dir"]

log = logging.getLogger(__name__)

LOCK_FILE = "agent.lock"
FOLDERS = ("serf", *(folder.value for folder in Folder))
"""Folders in it that are read at the start."""


@contextlib.contextmanager
def data_dir(name: str) -> Iterator[None]:
    """Make the data directory and hold its lock: two agents in one would share an identity.

    Args:
        name: its path; empty is for an agent that writes nothing.

    Raises:
        ConfigError: it cannot be used, other users may change it, or another agent uses it.
    """
    if not name:
        yield
        return
    path = Path(name)
    try:
        make_private_folder(path)
        _take_empty(path)
        _refuse_shared(path)
        lock = os.open(path / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise ConfigError(f"cannot use data_dir {path}: {error.strerror or error}") from error
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            raise ConfigError(f"data_dir {path} is in use by another agent") from None
        _remove_unfinished(path)
        yield
    finally:
        os.close(lock)


def _take_empty(path: Path) -> None:
    """Make an empty directory of our own private: volumes of containers begin with mode 0777."""
    mode = path.stat().st_mode & 0o7777
    is_ours = path.stat().st_uid == os.geteuid()
    if is_ours and problem_with(path, "data_dir") and not any(path.iterdir()):
        path.chmod(0o700)
        if any(path.iterdir()):  # somebody was faster, so it is refused as it was
            path.chmod(mode)


def _refuse_shared(path: Path) -> None:
    """Refuse a directory in which others choose the keys, and the programs that checks run."""
    problem = problem_with(path, "data_dir")
    for folder in FOLDERS:
        problem = problem or problem_with(path / folder, "the data_dir's folder")
    if problem:
        raise ConfigError(problem)


def _remove_unfinished(path: Path) -> None:
    for folder in (path, *(path / name for name in FOLDERS)):
        try:
            remove_unfinished(folder)
        except OSError as error:
            log.warning(
                "unfinished files not removed path=%s error=%s",
                Value(folder),
                Value(error.strerror),
            )
