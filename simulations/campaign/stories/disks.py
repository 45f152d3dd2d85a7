"""Real files that lose their unsynced data in a power cut, and syncs that take virtual time."""

import os
from collections import deque
from contextvars import copy_context
from typing import override
lazy from collections.abc import Callable
lazy from pathlib import Path
lazy from random import Random

from gossip.system.paths import is_file
from gossip.system.worker import Done, Worker
lazy from simulations.virtual import VirtualLoop

__all__ = ["Contents", "Disk", "DiskWorker"]

WRITE_BACK = 30.0
"""Seconds after which the kernel saves all files by itself."""
LUCK = 0.25
"""The chance that the kernel has saved a file just before a power cut."""

type Contents = dict[Path, bytes]


class Disk:
    """The folder of one machine. A cut tears no write, and undoes no deletion."""

    def __init__(self, loop: VirtualLoop, folder: Path, sync_time: float) -> None:
        self.folder = folder
        self.sync_time = sync_time
        self.saved: Contents = {}
        """What would outlast a power cut."""
        self._loop = loop
        self._syncing: set[int] = set()  # inodes, because a rename may follow
        folder.mkdir(mode=0o700)
        self._write_back()

    def fsync(self, descriptor: int) -> None:
        """Stand in for `os.fsync`. Outside a `DiskWorker`, it takes no time."""
        self._syncing.add(os.fstat(descriptor).st_ino)
        self._loop.call_soon(lambda: self.saved.update(self.take_synced() or {}))

    def take_synced(self) -> Contents | None:
        """Return the files that were synced since the last call, or None if there was no sync."""
        inodes, self._syncing = self._syncing, set()
        if not inodes:
            return None
        return {path: path.read_bytes() for path in self._files() if path.stat().st_ino in inodes}

    def written(self) -> Contents:
        """Return what a kill would leave."""
        return {path: path.read_bytes() for path in self._files()}

    def after_power_cut(self, rng: Random) -> Contents:
        """Return what a power cut would leave."""
        return {
            path: data if rng.random() < LUCK else self.saved.get(path, b"")
            for path, data in self.written().items()
        }

    def restore(self, contents: Contents) -> None:
        """Undo what a process wrote while it was killed: a simulated kill runs its clean-up."""
        for path in self._files():
            path.unlink()
        for path, data in contents.items():
            path.touch(0o600)
            path.write_bytes(data)

    def _files(self) -> list[Path]:
        # Hides errors: the story has made this folder and all that is in it.
        return sorted(path for path in self.folder.rglob("*") if is_file(path))

    def _write_back(self) -> None:
        self.saved = self.written()
        self._loop.call_unbound(WRITE_BACK, self._write_back)


class DiskWorker(Worker):
    """Runs jobs in turn on the loop. One that syncs ends `Disk.sync_time` later."""

    def __init__(self, loop: VirtualLoop, disk: Disk) -> None:
        self._virtual = loop
        self._disk = disk
        self._jobs: deque[tuple[Callable[[], None], Done | None]] = deque()

    @override
    def submit(self, work: Callable[[], None], done: Done | None) -> None:
        """Queue `work`. `done` then gets its OSError, or None."""
        self._jobs.append((work, done))
        if len(self._jobs) == 1:
            self._virtual.call_soon(self._begin_job)

    @override
    def end(self, last: Callable[[], None]) -> None:
        """Run `last` after the queued jobs."""
        if self._jobs:
            self.submit(last, None)
        else:
            last()

    def _begin_job(self) -> None:
        failure = None
        try:
            self._jobs[0][0]()
        except OSError as error:
            failure = error
        if (synced := self._disk.take_synced()) is None:
            self._end_job({}, failure)
        else:  # a timer of the machine would end with a kill, whose clean-up waits for this job
            end = copy_context().run, self._end_job, synced, failure
            self._virtual.call_unbound(self._disk.sync_time, *end)

    def _end_job(self, synced: Contents, failure: OSError | None) -> None:
        self._disk.saved.update(synced)
        _, done = self._jobs.popleft()
        if self._jobs:
            self._virtual.call_soon(self._begin_job)
        if done is not None:
            done(failure)
