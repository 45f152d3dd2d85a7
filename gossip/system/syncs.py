"""Syncs written files in a thread of its own, so that no write waits behind a sync.

A write that did would be lost to a mere kill. One sync serves all writes since the one before.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from functools import partial
from math import inf
from typing import TYPE_CHECKING

from gossip.system.files import try_to_sync_folder
from gossip.system.waiters import Waiters
from gossip.system.writer import Job, Writer

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path

__all__ = ["Syncs"]

MAX_WAIT = 0.25
"""Seconds that a caller waits for a sync at most. Nobody waits behind one that is older."""


class Syncs:
    """The syncs of some files. `on_error` is called if one fails."""

    def __init__(self, name: str, on_error: Callable[[OSError], None]) -> None:
        self._writer = Writer(name, self._next_job, self._done)
        self._on_error = on_error
        self._wanted: set[Path] = set()
        self._known: set[Path] = set()  # their folder is synced
        self._waiters: Waiters[None] = Waiters()
        self._requested = self._begun = self._ended = 0
        self._began_at = inf

    def request(self, path: Path) -> None:
        """Have a file synced, after a write to it has ended."""
        self._wanted.add(path)
        self._requested += 1
        self._writer.write()

    async def wait(self) -> None:
        """Wait until the files requested so far are synced, unless the disk is slow."""
        requested = self._requested
        if asyncio.get_running_loop().time() - self._began_at < MAX_WAIT:
            await self._waiters.until(None, lambda: self._ended >= requested, MAX_WAIT)

    async def close(self) -> None:
        """Begin no further sync, after a short wait for those that are due."""
        await self._writer.close(MAX_WAIT)

    def _next_job(self) -> Job | None:
        if not self._wanted:
            return None
        paths, self._wanted = self._wanted, set()
        folders = {path.parent for path in paths - self._known}
        self._known |= paths
        self._begun, self._began_at = self._requested, asyncio.get_running_loop().time()
        return partial(_sync, paths, folders)

    def _done(self, error: OSError | None) -> None:
        self._ended, self._began_at = self._begun, inf
        self._waiters.wake(None)
        if error is not None:
            self._on_error(error)


def _sync(paths: set[Path], folders: set[Path]) -> None:
    for path in paths:
        with contextlib.suppress(FileNotFoundError):  # its owner notices that
            file = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
            try:
                os.fsync(file)
            finally:
                os.close(file)
    for folder in folders:
        try_to_sync_folder(folder)
