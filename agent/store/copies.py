"""Copies: a checked copy of the catalog, kept beside it while the agent runs.

    due? --VACUUM INTO--> new file --check, sync--> takes the place of the last copy

A copy is made on a thread of its own from one moment of the catalog, while writes go on. The last copy
stays until the new one proved whole, so a catalog that gets damaged does not take its copy along.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sqlite3
import time
from contextlib import closing, suppress
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.store.catalog_file import INDEX_GAP, check, remove_leftovers, replacing
from gossip.worker import Worker

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.store.catalog_file import CatalogFile

__all__ = ["Copies", "copy_catalog"]

log = logging.getLogger(__name__)

INTERVAL = 60.0
"""Seconds between two copies: as much as a damaged disk can take away. Without writes, none is made."""
SHARE = 0.01
"""Of the time that goes into copying: a catalog that takes a second is copied every 100 seconds."""
CLOSE_TIMEOUT = 5.0
"""Seconds that the last copy may take."""


def copy_catalog(file: CatalogFile, index: int) -> int:
    """Replace the copy of a catalog; returns the index that the new one is of. It blocks.

    Args:
        file: may be in use.
        index: of a write that the copy has to include.

    Raises:
        OSError: the disk failed; the last copy is as it was, as with any error.
        sqlite3.Error: likewise, or the catalog is damaged.
        ConfigError: the file is not our catalog any more.
    """
    with replacing(file.copy) as new:
        with closing(file.connect()) as db:
            db.execute("VACUUM INTO ?", (str(new),))
        with closing(sqlite3.connect(new, isolation_level=None)) as db:
            db.execute("PRAGMA synchronous = OFF")  # it is synced as a whole
            db.execute("PRAGMA journal_mode = WAL")
            copied = check(db)
            if copied < index:
                raise sqlite3.DatabaseError(f"the file ends at index {copied}, not at {index}")
            db.execute("UPDATE last SET write = ?", (copied + INDEX_GAP,))
    return copied


class Copies:
    """Keeps the copy of one catalog up to date. Made on the running loop, which never waits for the disk.

    Args:
        file: of a catalog that was checked.
        index: gives the index of the last write.
        checkpoint: has the engine empty the write-ahead log, see `SqliteEngine.checkpoint`.

    Attributes:
        failed: copies that could not be made.
        copied: index of the catalog in the last copy; None until there is one.
    """

    def __init__(
        self,
        file: CatalogFile,
        index: Callable[[], int],
        checkpoint: Callable[[], Awaitable[None]],
    ) -> None:
        self.failed = 0
        self.copied: int | None = None
        self._file = file
        self._index = index
        self._checkpoint = checkpoint
        self._is_failing = False
        self._worker = Worker("catalog-copies")
        self._worker.submit(self._look, lambda _: None)
        self._task = asyncio.create_task(self._run())

    def stop(self) -> None:
        """Begin no other copy until `close`."""
        self._task.cancel()

    async def close(self, *, is_whole: bool) -> None:
        """End, after a last copy if one is due.

        Args:
            is_whole: the engine closed the catalog; otherwise its disk hangs and no copy is tried.
        """
        self.stop()
        await asyncio.wait([self._task])
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                if is_whole:
                    await self._copy()
        except TimeoutError:
            log.warning(
                "the catalog was not copied before the stop path=%s", Value(self._file.copy)
            )
        self._worker.end(lambda: None)

    async def _run(self) -> None:
        while True:
            began = time.monotonic()
            if self._index() != self.copied:
                with suppress(sqlite3.Error):  # the copy will fail likewise, and say so
                    await self._checkpoint()
            await self._copy()
            await asyncio.sleep(max(INTERVAL, (time.monotonic() - began) / SHARE))

    async def _copy(self) -> None:
        """Have the thread make a copy if one is due."""
        index = self._index()
        done = asyncio.Event()
        self._worker.submit(lambda: self._keep(index), lambda _: done.set())
        await done.wait()

    # On the thread

    def _look(self) -> None:
        """Clean up after a process that was killed, and see which copy there is."""
        remove_leftovers(self._file.copy)
        self.copied = self._file.copied_index()

    def _keep(self, index: int) -> None:
        if index == self.copied:
            with suppress(FileNotFoundError):  # somebody deleted it: make another
                os.utime(self._file.copy)  # its time says until when it has all writes
                return
        try:
            copied = copy_catalog(self._file, index)
        except Exception as error:  # noqa: BLE001 - the thread has to go on
            self.failed += 1
            if not self._is_failing:
                log.error(
                    "the catalog cannot be copied, the last copy is kept path=%s error=%s",
                    Value(self._file.copy),
                    Value(error),
                )
            self._is_failing = True
            return
        if self._is_failing:
            log.info("the catalog is copied again path=%s", Value(self._file.copy))
        self._is_failing = False
        self.copied = copied
