"""The log files of an experiment."""

import asyncio
import contextlib
import os
import shutil
lazy from pathlib import Path

from simulations.local.program import LOG_LIMIT, earlier_log

__all__ = ["LOSS_REPORT", "LogMark", "Logs", "whole_log"]

CHECK_INTERVAL = 1.0
"""Seconds between two looks at the size of the agents' logs."""
LOSS_REPORT = b"closing with events that no other member has confirmed"
"""What an agent logs if its last events may be lost."""


class Logs:
    """Names the logs in `folder`, and bounds those that no keeper writes.

    Attributes:
        files: the logs by node and program, as in `Record.logs`.
    """

    def __init__(self, folder: Path) -> None:
        self.files: dict[tuple[str, str], Path] = {}
        self._folder = folder.absolute()
        self._direct: list[Path] = []

    def of(self, node: str, program: str = "") -> Path:
        """Return the log of a node's agent or program. The first call empties it."""
        if (node, program) not in self.files:
            self._folder.mkdir(parents=True, exist_ok=True)
            path = self._folder / (f"{node}.{program}.log" if program else f"{node}.log")
            earlier_log(path).unlink(missing_ok=True)
            path.write_bytes(b"")
            self.files[node, program] = path
            if not program:
                self.limit(path)
        return self.files[node, program]

    def limit(self, path: Path) -> None:
        """Bound a file to which a process appends directly."""
        self._direct.append(path)

    async def rotate_periodically(self) -> None:
        """Move the content of each full log to its earlier file, until cancelled."""
        while True:
            for path in self._direct:
                with contextlib.suppress(OSError):  # the user removed it, or the disk is full
                    if path.stat().st_size >= LOG_LIMIT:
                        _rotate(path)
            await asyncio.sleep(CHECK_INTERVAL)


class LogMark:
    """The present end of a log, which need not exist yet."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._before = _content(path)

    def is_followed_by(self, text: bytes) -> bool:
        """Whether `text` has been logged since."""
        content = _content(self._path)
        if not content.startswith(self._before):  # it was rotated
            content = whole_log(self._path)
        return text in content.removeprefix(self._before)


def whole_log(path: Path) -> bytes:
    """Return what is left of a log, including its earlier file."""
    return _content(earlier_log(path)) + _content(path)


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""


def _rotate(path: Path) -> None:
    # The writer keeps the file open, so renaming it would not help.
    earlier = earlier_log(path)
    try:
        shutil.copyfile(path, earlier)
    finally:
        os.truncate(path, 0)
    with path.open("ab") as log:
        log.write(b"(earlier output is in %s; a line may be missing)\n" % bytes(earlier))
