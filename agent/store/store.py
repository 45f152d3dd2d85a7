"""The store: queues writes for the engine, and keeps mirrors, watchers and timers up to date."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeVar

from agent.durations import parse_duration
from agent.overload import BusyError
from agent.store.catalog import Catalog
from agent.store.changes import Change, KeysRemoved, LockDelay, SessionEnded, TokenRemoved
from agent.store.copies import Copies
from agent.store.entries import (
    DiskError,
    KeyEntry,
    SessionEntry,
    StoreError,
    SuspendedError,
    TokenEntry,
    folded,
)
from agent.store.keys import Keys
from agent.store.sessions import Sessions
from agent.store.sqlite import SqliteEngine
from agent.store.timers import Timers
from agent.store.tokens import Tokens
from agent.store.watch import SESSIONS, TOKENS, Topic, Watch
from agent.store.writes import EndLockDelay, EndSessions, Write
from gossip.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path

    from agent.store.entries import Deregistration, Registration
    from agent.store.sqlite import Committed, Outcome

__all__ = ["MAX_WAITING", "Store"]

log = logging.getLogger(__name__)
T = TypeVar("T")

MAX_WAITING = 4096
"""Writes that wait for the disk; clients beyond are told to come back later."""
MAX_BATCH = 256
"""Writes that share one sync of the disk."""
OTHER_INDEX_WAIT = 1.0
"""Seconds that a query waits whose index is none of this catalog's: its client asked another leader before."""
_ALWAYS_WAIT = frozenset({"key", "prefix", "session", "sessions"})
"""Kinds of topics whose queries wait their full time even then, as in Consul."""
CLOSE_TIMEOUT = 10.0
"""Seconds that the disk may take for the last writes."""
TTL_GRACE = 2
"""A session ends after this many TTLs without a renewal, as in Consul; the TTL itself is a lower bound."""


class Store:
    """The state of one datacenter. Everything runs on the loop that called `start`, but for the disk.

    Args:
        path: of its file; None keeps it in memory.

    Attributes:
        catalog: the committed nodes, services and checks.
        keys: the committed keys.
        sessions: the committed sessions.
        tokens: the committed ACL tokens.
        watch: the indexes of what it says, and who waits for them.
        refused: writes turned away because too many were waiting.
        failed: writes that the disk did not take.
    """

    def __init__(self, path: Path | None) -> None:
        self.catalog = Catalog()
        self.keys = Keys()
        self.sessions = Sessions()
        self.tokens = Tokens()
        self.watch = Watch()
        self.refused = 0
        self.failed = 0
        self._engine = SqliteEngine(path)
        self._copies: Copies | None = None
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="catalog")
        self._queue: deque[tuple[Write, asyncio.Future[Committed]]] = deque()
        self._batch: list[tuple[Write, asyncio.Future[Committed]]] = []
        self._writer: asyncio.Task[None] | None = None
        self._tasks = Tasks(log)
        self._timers = Timers(self._enqueue)
        self._index = 0
        self._open = False
        self._closed = False
        self._suspended = ""

    async def start(self) -> None:
        """Open the catalog and read it.

        Raises:
            ConfigError: it cannot be used; the text says why and what to do.
        """
        loaded = await self._on_thread(self._engine.open)
        self._index = loaded.index
        for change in loaded.entries:
            self._apply(change)
        self.mark_all_changed()
        if self._engine.file is not None:
            self._copies = Copies(
                self._engine.file,
                index=lambda: self._index,
                checkpoint=lambda: self._on_thread(self._engine.checkpoint),
            )
        self._open = True

    async def close(self) -> None:
        """Finish the writes that wait, and close the file; a disk that hangs is given up. Idempotent."""
        if self._closed:
            return
        self._closed, self._open = True, False
        is_whole = False
        if self._copies is not None:
            self._copies.stop()
        try:
            async with asyncio.timeout(CLOSE_TIMEOUT):
                if self._writer is not None:
                    await asyncio.wait([self._writer])
                await self._on_thread(self._engine.close)
            is_whole = True
        except TimeoutError:
            await self._give_up()
        finally:
            self._thread.shutdown(wait=False, cancel_futures=True)
            await self._timers.close()
            if self._copies is not None:
                await self._copies.close(is_whole=is_whole)

    async def _give_up(self) -> None:
        waiting = [done for _, done in (*self._batch, *self._queue) if not done.done()]
        log.error("the disk of the catalog does not answer, given up writes=%d", len(waiting))
        for done in waiting:
            done.set_exception(DiskError("the disk of the catalog does not answer"))
        await self._tasks.cancel()

    def suspend(self, reason: str) -> None:
        """Refuse all reads and writes for a reason, also those in progress, until `resume` is called."""
        self._suspended = reason
        for _, done in (*self._batch, *self._queue):
            if not done.done():
                done.set_exception(SuspendedError(reason))
        self._queue.clear()
        self.watch.interrupt(lambda: SuspendedError(reason))

    def resume(self) -> None:
        """Answer again, from the catalog as it was."""
        self._suspended = ""
        self.mark_all_changed()

    def mark_all_changed(self) -> None:
        """Count every topic as changed by the last write.

        A client that asked another leader before brings an index of that one's catalog. Its blocking query
        is then answered at once, not only with the next change. Queries that wait already go on.
        """
        self.watch.start_at(self._index)
        self.keys.start_at(self._index)

    def stats(self) -> dict[str, int]:
        """How much there is, who waits for more, and what was refused."""
        return {
            **self.catalog.counts(),
            "keys": len(self.keys),
            "sessions": len(self.sessions),
            "acl_tokens": len(self.tokens),
            "index": self._index,
            "waiting_queries": self.watch.waiting,
            "waiting_writes": len(self._queue),
            "refused_writes": self.refused,
            "failed_writes": self.failed,
            "forgotten_topics": self.watch.forgotten,
            "failed_copies": self._copies.failed if self._copies else 0,
        }

    @property
    def index(self) -> int:
        """Of the last write that changed anything."""
        return self._index

    async def write(self, write: Write) -> Committed:
        """Apply a write. It is on disk and visible to readers when this returns.

        A write whose caller is cancelled may still be applied.

        Raises:
            StoreError: the write was rejected, or the disk failed; nothing was changed.
            BusyError: too many writes wait for the disk.
            SuspendedError: another server leads now.
        """
        if self._suspended and self._open:
            raise SuspendedError(self._suspended)
        return await self._enqueue(write)

    async def register(self, registration: Registration) -> int:
        """Register a node, a service and checks; returns the index of the last change. See `write`."""
        return (await self.write(registration)).index

    async def deregister(self, deregistration: Deregistration) -> int:
        """Remove a node, a service or a check, if it exists; see `register`."""
        return (await self.write(deregistration)).index

    def renew(self, session_id: str) -> SessionEntry | None:
        """Restart the TTL of a session, without a write. Returns None if it has ended or expired."""
        session = self.sessions.get(session_id)
        if session is not None and (lifetime := _lifetime(session)):
            expiry = EndSessions((session.id,))
            if expiry not in self._timers:
                return None  # the write that ends it is on its way to the disk
            self._timers.schedule(expiry, lifetime)
        return session

    async def end_all_sessions(self) -> None:
        """End every session, even while the store is suspended; otherwise like `write`."""
        await self._enqueue(EndSessions(tuple(session.id for session in self.sessions.all())))

    async def index_of(self, topic: Topic, *, exceeding: int = 0, wait: float = 0.0) -> int:
        """Return the index of a topic once it is above `exceeding`, or after `wait` seconds.

        With `exceeding` 0 it returns at once. The mirrors match the index until the caller's next await.
        """
        if exceeding:
            if exceeding > max(self._index, 1) and topic.kind not in _ALWAYS_WAIT:
                wait = min(wait, OTHER_INDEX_WAIT)
            await self.watch.outlast(topic, exceeding, wait, self._current_index)
        if self._suspended:
            raise SuspendedError(self._suspended)
        # As in Consul, a missing key reports the newest index. Unlike there, other keys do not wake it.
        if (topic.kind == "key" and self.keys.get(topic.name) is None) or (
            topic.kind == "prefix" and self.keys.is_unused(topic.name)
        ):
            return self.keys.newest
        return self._current_index(topic)

    def _current_index(self, topic: Topic) -> int:
        match topic.kind:
            case "key":
                return self.keys.index(topic.name)
            case "prefix":
                return self.keys.tree_index(topic.name)
            case "session" | "sessions":
                return self.watch.index(SESSIONS)
            case _:
                return self.watch.index(topic)

    def _enqueue(self, write: Write) -> asyncio.Future[Committed]:
        if not self._open:
            raise StoreError("the catalog is closed")
        if len(self._queue) >= MAX_WAITING:
            self.refused += 1
            raise BusyError("too many writes wait for the disk")
        done: asyncio.Future[Committed] = asyncio.get_running_loop().create_future()
        self._queue.append((write, done))
        if self._writer is None or self._writer.done():
            self._writer = self._tasks.spawn(self._drain())
        return done

    async def _drain(self) -> None:
        """Write what waits, and what comes meanwhile."""
        while self._queue:
            batch = [self._queue.popleft() for _ in range(min(MAX_BATCH, len(self._queue)))]
            self._batch = batch
            writes = [write for write, _ in batch]
            try:
                outcomes = await self._on_thread(lambda: self._engine.commit(writes))  # noqa: B023
            except Exception as error:
                log.exception("the catalog could not be written")
                outcomes = [DiskError(f"the catalog could not be written: {error}")] * len(batch)
            for (_, done), outcome in zip(batch, outcomes, strict=True):
                self._settle(outcome, done)

    def _settle(self, outcome: Outcome, done: asyncio.Future[Committed]) -> None:
        if isinstance(outcome, DiskError):
            self.failed += 1
        if isinstance(outcome, StoreError):
            if not done.done():
                done.set_exception(outcome)
            return
        self._index = outcome.index
        for change in outcome.changes:
            self.watch.changed(self._apply(change), outcome.index)
        if not done.done():
            done.set_result(outcome)

    def _apply(self, change: Change) -> Iterable[Topic]:
        """Update the mirrors and timers, and return the topics whose index `watch` has to record."""
        match change:
            case KeyEntry():
                self.keys.put(change)
                self.watch.wake_keys([change.key])
            case KeysRemoved():
                self.watch.wake_keys(self.keys.remove(change, self._index))
            case SessionEntry():
                self.sessions.put(change)
                if lifetime := _lifetime(change):
                    self._timers.schedule(EndSessions((change.id,)), lifetime)
                return self._session_changed(change)
            case SessionEnded():
                self._timers.cancel(EndSessions((change.id,)))
                return self._session_changed(self.sessions.remove(change.id))
            case LockDelay():
                self._timers.schedule(EndLockDelay(change.session), change.seconds)
            case TokenEntry():
                self.tokens.put(change)
                return [TOKENS]
            case TokenRemoved():
                self.tokens.remove(change.id)
                return [TOKENS]
            case _:
                return self.catalog.apply([change])
        return ()

    def _session_changed(self, session: SessionEntry) -> list[Topic]:
        self.watch.wake(Topic("session", session.id))
        self.watch.wake(Topic("sessions", folded(session.node)))
        return [SESSIONS]

    async def _on_thread(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)


def _lifetime(session: SessionEntry) -> float:
    """Seconds that a session lasts without a renewal; 0 if it has no TTL."""
    return TTL_GRACE * parse_duration(session.ttl or "0")
