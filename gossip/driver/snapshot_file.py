"""Writes the snapshot to disk in a background thread.

    Snapshot --lines, at most every FLUSH_INTERVAL--> append -----------.--> file
        `------whole, when grown, lost or damaged---> PATH.compact --rename--^

One write is in flight at a time. Meanwhile changes collect in the snapshot's bounded buffer, and an
overflow forces a rewrite. A failed write may leave a partial line, so after an error the whole file
is rewritten, with retries until that succeeds. It is also rewritten when its header changes, and at
the end, so that the header counts all lines of a closed file; see `gossip.driver.history`.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import logging
import os
from typing import TYPE_CHECKING

from gossip.driver.history import JoinHistory
from gossip.errors import ConfigError
from gossip.serf.snapshot import OPENED, Snapshot
from gossip.swim.meter import Meter
from gossip.system.files import create_private, make_private_folder, sync_folder
from gossip.system.machine import Machine
from gossip.system.ownership import problem_with, problem_with_file

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable
    from pathlib import Path
    from typing import Self

    from gossip.system.worker import Worker

__all__ = ["SnapshotFile", "SnapshotWriter"]

logger = logging.getLogger(__name__)

FLUSH_INTERVAL = 0.1
"""Seconds between writes (Serf: 0.5). Unsaved events may be delivered again after a crash."""
RETRY_INTERVAL = 1.0
"""Seconds from an error to the next attempt."""
RESERVE_TIMEOUT = 0.25
"""Seconds that the first event after a crash waits for the disk."""
CLOSE_TIMEOUT = 3.0
"""Seconds that closing waits for the disk."""
MAX_SIZE = 64 * 1024 * 1024
"""Most bytes read, from the end of the file. Compaction keeps files far smaller."""
_OPEN = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_APPEND
_LOCK_ATTEMPTS = 8
"""Attempts to lock a file that another node keeps replacing."""


class SnapshotFile:
    """A snapshot file, locked while open. All methods block on the disk.

    A missing folder is created with mode 0700.

    Raises:
        ConfigError: from `open`, if the file is unusable, writable by others or in use.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._file = -1
        self.size = 0
        self.image_size = 0
        """Size in bytes after the last rewrite."""

    def open(self) -> bytes:
        """Open and lock the file, and return its contents."""
        try:
            make_private_folder(self._path.parent)
            if problem := problem_with_file(self._path, "snapshot"):
                raise ConfigError(problem)
            for _ in range(_LOCK_ATTEMPTS):
                self._file = os.open(self._path, _OPEN, 0o600)
                self._lock(self._file)
                if self._is_in_place():
                    break
                self.close()
            else:
                raise OSError(0, "another program keeps replacing it")
            # In a folder like /tmp, another user can create the file after the first check.
            if problem := problem_with(self._path, "snapshot", file=self._file):
                self.close()
                raise ConfigError(problem)
            self.size = os.fstat(self._file).st_size
            return self._read()
        except OSError as error:
            self.close()
            raise ConfigError(
                f"cannot use snapshot {self._path}: {error.strerror or error}"
            ) from error

    def append(self, data: bytes, *, sync: bool) -> None:
        """Write at the end; with `sync` it is on the disk when this returns.

        Raises:
            OSError: it failed, and a part may have been written.
        """
        _write(self._file, data)
        self.size += len(data)
        if sync:
            os.fsync(self._file)

    def rewrite(self, data: bytes) -> None:
        """Replace the file atomically.

        Raises:
            OSError: the write failed. The file is never left partly written.
        """
        new_path = self._path.with_name(f"{self._path.name}.compact")
        file = create_private(new_path)
        try:
            self._lock(file)  # before the rename, so that no other node locks it first
            _write(file, data)
            os.fsync(file)
            new_path.replace(self._path)
        except OSError:
            os.close(file)
            with contextlib.suppress(OSError):
                new_path.unlink()
            raise
        if self._file >= 0:
            os.close(self._file)
        self._file = file
        self.size = self.image_size = len(data)
        sync_folder(self._path.parent)

    def close(self) -> None:
        """Close and unlock it; safe to call again."""
        if self._file >= 0:
            os.close(self._file)
        self._file = -1

    def _lock(self, file: int) -> None:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise OSError(0, "another node uses it") from None
        except OSError:  # a file system without locks
            logger.debug("%s cannot be locked", self._path)

    def _is_in_place(self) -> bool:
        """Whether the path still refers to the locked file."""
        try:
            return os.path.samestat(os.fstat(self._file), self._path.stat())
        except FileNotFoundError:
            return False

    def _read(self) -> bytes:
        at = max(0, self.size - MAX_SIZE)
        parts = []
        while data := os.pread(self._file, 1 << 20, at):
            parts.append(data)
            at += len(data)
        return b"".join(parts)


class SnapshotWriter:
    """Keeps a `SnapshotFile` up to date with a `Snapshot`, on the running loop.

    Create it with `open`. Call `look` whenever the snapshot may have changed.

    Args:
        file: open; this object closes it.
        snapshot: what to write; touched on the loop only.
        history: supplies the file's header.
        stats: counts ``snapshot_writes``, ``snapshot_rewrites`` and ``snapshot_errors``.
        worker: runs the disk I/O; this object stops it.
    """

    def __init__(
        self,
        file: SnapshotFile,
        snapshot: Snapshot,
        history: JoinHistory,
        stats: Counter[str],
        worker: Worker,
    ) -> None:
        self._file = file
        self.snapshot = snapshot
        self.history = history
        self._stats = stats
        self.meter = Meter()
        self._append_began: float | None = None
        self._loop = asyncio.get_running_loop()
        self._worker = worker
        self._busy = False
        self._idle = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._next_write = 0.0
        # Rewrite the whole file on first use: the old one may end in a partial line.
        self._whole = True
        self._sync = False
        self._failed = False
        self._closing = False

    @classmethod
    async def open(
        cls,
        path: Path,
        stats: Counter[str],
        *,
        rejoin_after_leave: bool,
        machine: Machine | None = None,
    ) -> Self:
        """Load the previous run's snapshot and return a writer for its file.

        Raises:
            ConfigError: the file cannot be used, or another node uses it.
        """
        file, history = SnapshotFile(path), JoinHistory()

        def read() -> Snapshot:
            data = file.open()
            snapshot = Snapshot.replay(data, rejoin_after_leave=rejoin_after_leave)
            history.read(data, snapshot)
            if snapshot.closed:
                with contextlib.suppress(OSError):  # the first rewriting will report it
                    file.append(OPENED, sync=False)
            return snapshot

        reading = asyncio.ensure_future(asyncio.to_thread(read))
        try:
            snapshot = await asyncio.shield(reading)
        except asyncio.CancelledError:
            reading.add_done_callback(lambda _: file.close())
            raise
        if history.damaged:
            logger.warning(
                "snapshot %s is damaged: events may repeat or be missed, and a join may be needed",
                path,
            )
        return cls(file, snapshot, history, stats, (machine or Machine()).worker("snapshot"))

    def look(self) -> None:
        """Schedule a write if there are unsaved changes."""
        if self._busy or self._closing or self._timer is not None:
            return
        if not (self._whole or self.history.unsaved or self.snapshot.unsaved):
            return
        delay = self._next_write - self._loop.time()
        if delay > 0 and not self._sync:
            self._timer = self._loop.call_later(delay, self._due)
        else:
            self._write()

    def sync(self) -> None:
        """Write and sync unsaved changes as soon as possible."""
        self._sync = True
        self._cancel_timer()
        self.look()

    async def reserve(self) -> None:
        """Reserve the next event's Lamport time on disk, so that no later run reuses it."""
        if not self.snapshot.reserve() or self._failed or self._closing:
            return
        with contextlib.suppress(TimeoutError):  # on a slow disk, fire the event anyway
            async with asyncio.timeout(RESERVE_TIMEOUT):
                await self._until_idle()
                if not self._closing:
                    self._cancel_timer()
                    self._write()
                    await self._until_idle()

    async def close(self) -> None:
        """Flush and close the file, waiting at most `CLOSE_TIMEOUT` for the disk."""
        if self._closing:
            return
        self._closing = True
        self._cancel_timer()
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                await self._until_idle()
                self.snapshot.close()
                self._sync = True
                self._write()  # an append may still fit on a disk that has no room for a new file
                await self._until_idle()
                if not self._failed and self._file.size != self._file.image_size:
                    self._whole = True
                    self._write()
                    await self._until_idle()
                self._submit(self._file.close)
                await self._until_idle()
        except TimeoutError:
            logger.warning("timed out writing the snapshot; recent changes may be lost")
        finally:  # also after cancellation or a timeout
            self._worker.end(self._file.close)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _due(self) -> None:
        self._timer = None
        self.look()

    def _write(self) -> None:
        """Hand the next piece of work to the thread, which is idle."""
        snapshot, file = self.snapshot, self._file
        sync, self._sync = self._sync, False
        whole = self._whole or self.history.unsaved
        if whole or snapshot.must_be_rewritten(file.size, file.image_size):
            self._whole = False
            data = self.history.image(snapshot)
            self._stats["snapshot_rewrites"] += 1
            self._submit(lambda: file.rewrite(data))
        else:
            data = snapshot.take()
            self._stats["snapshot_writes"] += 1
            self._append_began = self._loop.time()
            self._submit(lambda: file.append(data, sync=sync))

    def _submit(self, work: Callable[[], None]) -> None:
        self._busy = True
        self._idle.clear()
        self._worker.submit(work, self._done)

    async def _until_idle(self) -> None:
        while self._busy:
            await self._idle.wait()

    def _done(self, error: OSError | None) -> None:
        """The thread finished its work."""
        self._busy = False
        self._idle.set()
        if self._append_began is not None:
            self.meter.observe("snapshot_append", self._loop.time() - self._append_began)
            self._append_began = None
        self._next_write = self._loop.time() + (RETRY_INTERVAL if error else FLUSH_INTERVAL)
        if error is not None:
            self._whole = True
            self._sync = False
            self._stats["snapshot_errors"] += 1
            if not self._failed:
                logger.error("the snapshot cannot be written, trying again: %s", error)
        elif self._failed:
            logger.info("snapshot writes have recovered")
        self._failed = error is not None
        self.look()


def _write(file: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(file, view) :]
