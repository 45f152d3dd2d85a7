"""The engine of a single server: SQLite on a thread, with a periodic backup copy."""

import asyncio
import logging
from concurrent.futures import ThreadPoolExecutor
lazy from collections.abc import Callable, Sequence
lazy from pathlib import Path

from agent.store.copies import Copies
from agent.store.engine import Committed, Pending
from agent.store.sqlite import Database
lazy from agent.store.mirror import Mirror
lazy from agent.store.watch import Topic

__all__ = ["EmbeddedEngine"]

log = logging.getLogger(__name__)

CLOSE_TIMEOUT = 10.0
"""Seconds that closing the file may take."""


class EmbeddedEngine:
    """An `agent.store.engine.Engine` on one file, or in memory if `path` is None."""

    term = 1

    def __init__(self, path: Path | None) -> None:
        self.database = Database(path)
        self.copies: Copies | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="catalog")

    async def open(self, mirror: Mirror) -> None:
        """Verify the file and load it."""
        self._mirror = mirror
        loaded = await self._on_thread(self.database.open)
        mirror.apply(loaded.index, loaded.entries)
        mirror.mark_all_changed()
        if self.database.file is not None:
            self.copies = Copies(
                self.database.file,
                index=lambda: mirror.index,
                checkpoint=lambda: self._on_thread(self.database.checkpoint),
            )

    async def commit(self, batch: Sequence[Pending]) -> None:
        """Apply writes with one sync of the disk."""
        writes = [pending.write for pending in batch]
        outcomes = await self._on_thread(lambda: self.database.commit(writes))
        for pending, outcome in zip(batch, outcomes, strict=True):
            if isinstance(outcome, Committed):
                self._mirror.apply(outcome.index, outcome.changes)
            pending.settle(outcome)

    async def probe(self) -> None:
        """See `Database.probe`."""
        await self._on_thread(self.database.probe)

    async def confirm(self, *, consistent: bool) -> None:
        """Return at once: no other server writes."""

    async def settle(self, topic: Topic) -> None:
        """Return at once: no other server reads."""

    def contact(self) -> tuple[bool, float]:
        """Report a mirror that is never behind."""
        return True, 0.0

    def stats(self) -> dict[str, int]:
        """Count the failures of the disk."""
        return {
            "failed_copies": self.copies.failed if self.copies else 0,
        }

    async def close(self, *, is_stuck: bool) -> None:
        """Close the file and make a final copy, unless the disk hangs."""
        is_whole = False
        if self.copies is not None:
            self.copies.stop()
        try:
            if not is_stuck:
                await asyncio.wait_for(self._on_thread(self.database.close), CLOSE_TIMEOUT)
                is_whole = True
        except TimeoutError:
            log.error("the disk of the catalog does not answer, its file was not closed")
        finally:
            self._thread.shutdown(wait=False, cancel_futures=True)
            if self.copies is not None:
                await self.copies.close(is_whole=is_whole)

    async def _on_thread[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)
