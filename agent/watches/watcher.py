"""Runs the agent's watches. Each queries an endpoint and calls its handler, one run at a time.

Requests are dispatched and forwarded like a client's, but in process. Watches therefore work even
when the HTTP listener is disabled. Event watches and event handlers read the event log instead.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter, deque
from contextlib import contextmanager
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, NamedTuple, assert_never

from agent.events.cursors import Cursors
from agent.events.recent import RING_SIZE
from agent.logs.lines import Value
from agent.model.watches import EVENT, KV_TYPES, QUERY, HttpHandler, ScriptHandler
from agent.net.dial import Dialer
from agent.net.names import Names
from agent.watches.event_reader import EventReader, identity_of
from agent.watches.event_watch import watch_events
from agent.watches.outcomes import RECEIVED, RUNNING, worst
from agent.watches.pool_events import PoolEvents
from agent.watches.progress import AnswerError, Progress, retry_delay
from agent.watches.query_handler import QueryHandlers
from agent.watches.script import run_handler
from agent.watches.webhook import call_handler
from gossip.errors import GossipError
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator
    from pathlib import Path

    from agent.events.cursors import Cursor
    from agent.events.user_events import UserEvents
    from agent.forward.messages import Answer
    from agent.model.watches import Plan
    from agent.watches.event_watch import Shows
    from agent.watches.progress import News
    from gossip.events import UserEvent
    from gossip.wire.receipt import Receipt

__all__ = ["Watches"]

log = logging.getLogger(__name__)

WAIT = 60.0
"""Seconds per blocking query. This also bounds the time to notice a vanished server."""
LARGE = 64 * 1024
"""Responses of at least this many bytes are parsed in a thread."""
MAX_DIGITS = 20
"""The length of the largest 64-bit index."""
MAX_SHOWN = 200
"""Bytes of an error response to log."""
MAX_REMOVED = 16
"""Readers of removed plans that are kept, for the receipts of the events that they had."""


class _Running(NamedTuple):
    plan: Plan
    task: asyncio.Task[None]
    cursor: Cursor | None


class Watches:
    """Runs the watches of one agent.

    Args:
        ask: runs a GET inside the agent, given a target and a token.
        user_events: required for plans that handle events or queries.
        folder: stores the cursors of those plans. Call `open` before `follow`.
        readable: finds which events a token may read. Without it, every token reads all.
    """

    def __init__(
        self,
        ask: Callable[[str, str], Awaitable[Answer]],
        user_events: UserEvents | None = None,
        folder: Path | None = None,
        readable: Callable[[str], Awaitable[Shows]] | None = None,
    ) -> None:
        self._ask = ask
        self._readable = readable
        self._cursors = Cursors(folder)
        self._feed = user_events.cluster.feed if user_events else None
        self._pool = PoolEvents(user_events.cluster, self._count) if user_events else None
        self._queries = QueryHandlers(user_events.cluster, self._count) if user_events else None
        self._starting = True
        self._names = Names()
        self._dialer = Dialer(self._names)
        self._running: list[_Running] = []
        self._counts: Counter[str] = Counter(errors=0, handled=0, handlers_failed=0)
        self._handling = 0
        self._closed = False
        self._tasks = Tasks(log)
        self._readers: dict[Cursor, EventReader] = {}
        self._removed: deque[EventReader] = deque(maxlen=MAX_REMOVED)
        if user_events is not None:
            user_events.outcome_of = self._outcome_of

    async def open(self) -> None:
        """Load the cursors of the previous start."""
        await self._cursors.open()

    def follow(self, plans: Iterable[Plan]) -> None:
        """Run exactly these plans. Those already running continue undisturbed.

        The handler of a removed plan is killed with its child processes, and its cursor is
        deleted. Does nothing after `close`.
        """
        if self._closed:
            return
        wanted = list(plans)
        previous, self._running = self._running, []
        for one in previous:
            if one.plan in wanted and not one.task.done():
                wanted.remove(one.plan)
                self._running.append(one)
            else:
                one.task.cancel()
        for plan in wanted:
            identity, taken = identity_of(plan), [one.cursor for one in self._running]
            cursor = self._cursors.find(identity, taken) if identity else None
            task = self._tasks.spawn(self._run(plan, cursor, from_start=self._starting))
            self._running.append(_Running(plan, task, cursor))
        self._cursors.keep([one.cursor for one in self._running])
        self._starting = False

    async def close(self) -> None:
        """Stop all watches and their handlers. Idempotent."""
        self._closed = True
        self._running.clear()
        self._cursors.keep_stored()
        try:
            await self._tasks.cancel()
            if self._pool is not None:
                await self._pool.close()
            await self._cursors.close()
        finally:
            self._names.close()

    def stats(self) -> dict[str, int]:
        """Return the gauges ``watching`` and ``handling``, and the cumulative counters."""
        return {"watching": len(self._running), "handling": self._handling, **self._counts}

    def may_answer(self, name: str) -> bool:
        """Whether a running plan takes queries with this name."""
        return any(one.takes(QUERY, name) for plan, _, _ in self._running for one in plan.filters)

    async def _run(self, plan: Plan, cursor: Cursor | None, *, from_start: bool) -> None:
        if plan.kind != EVENT and not plan.filters:
            await self._watch(plan)
            return
        assert self._pool is not None  # noqa: S101 - such plans require the pool
        if plan.kind == QUERY:
            assert self._queries is not None  # noqa: S101 - as above
            await self._queries.answer_all(plan)
        elif cursor is None:
            await self._pool.handle_all(plan, None)
        else:
            with self._reading(plan, cursor, from_start=from_start) as reader:
                if plan.kind == EVENT:
                    rights, handle = partial(self._rights, plan), partial(self._handle, plan)
                    await watch_events(reader, rights, handle, idempotent=plan.idempotent)
                else:
                    await self._pool.handle_all(plan, reader)

    def _outcome_of(self, logged: UserEvent) -> Receipt:
        """Return how the handlers fared with an event of the log."""
        is_changing = any(one.cursor and one.cursor not in self._readers for one in self._running)
        if self._starting or self._closed or is_changing:
            return RUNNING
        readers = (*self._readers.values(), *self._removed)
        return worst(reader.outcome_of(logged) for reader in readers)

    @contextmanager
    def _reading(self, plan: Plan, cursor: Cursor, *, from_start: bool) -> Iterator[EventReader]:
        """Make a reader. A watch that a reload adds begins with the list, a handler at the end."""
        feed = self._feed
        assert feed is not None  # noqa: S101 - see `_run`
        first = feed.position(feed.start) or 0
        if not from_start:
            listed = RING_SIZE if plan.kind == EVENT else 0
            first = max(first, (feed.position(feed.end) or 0) - listed)
        with EventReader(feed, cursor, plan, first) as reader:
            self._readers[cursor] = reader
            try:
                yield reader
            finally:
                self._removed.append(reader)
                if self._readers.get(cursor) is reader:  # a changed plan may have taken the cursor
                    del self._readers[cursor]

    async def _rights(self, plan: Plan) -> Shows:
        """Find which events a watch may read. Its events wait while the token is refused."""
        failures = count(1)
        while self._readable is not None:
            try:
                return await self._readable(plan.token)
            except GossipError as error:
                await self._back_off(plan, error, retry_delay(next(failures)))
        return lambda _name: True

    async def _watch(self, plan: Plan) -> None:
        progress = Progress(plan, wait=WAIT)
        while True:
            try:
                news = await self._next(progress, plan)
            except GossipError as error:
                await self._back_off(plan, error, progress.failed())
                continue
            if news is not None:
                await self._handle(plan, news)
            await asyncio.sleep(progress.pause)

    async def _back_off(self, plan: Plan, error: GossipError, delay: float) -> None:
        self._counts["errors"] += 1
        log.error("watch failed type=%s error=%s retry=%gs", plan.kind, Value(error), delay)
        await asyncio.sleep(delay)

    async def _next(self, progress: Progress, plan: Plan) -> News | None:
        """Send one request. Raise `GossipError` if the response is unusable."""
        clock = asyncio.get_running_loop().time
        started = clock()
        answer = await self._ask(progress.target(), plan.token)
        if answer.status == 404 and plan.kind in KV_TYPES and "X-Consul-Index" in answer.headers:
            return progress.answered(_index_of(answer), b"null", clock() - started)
        if answer.status != 200:
            text = answer.body[:MAX_SHOWN].decode("utf-8", "replace")
            raise GossipError(f"Unexpected response code: {answer.status} ({text})")
        index = _index_of(answer)
        elapsed = clock() - started
        if len(answer.body) < LARGE:
            return progress.answered(index, answer.body, elapsed)
        return await asyncio.to_thread(progress.answered, index, answer.body, elapsed)

    async def _handle(self, plan: Plan, news: News) -> Receipt:
        match plan.handler:
            case ScriptHandler() as handler:
                return await self._count(run_handler(handler, news))
            case HttpHandler() as handler:
                return await self._count(call_handler(self._dialer, handler, news))
            case None:
                return RECEIVED
            case _:
                assert_never(plan.handler)

    async def _count(self, handling: Awaitable[Receipt]) -> Receipt:
        """Await a handler, and count and return its outcome."""
        self._counts["handled"] += 1
        self._handling += 1
        try:
            outcome = await handling
        finally:
            self._handling -= 1
        self._counts["handlers_failed"] += not outcome.state.is_good
        return outcome


def _index_of(answer: Answer) -> int:
    text = answer.headers.get("X-Consul-Index", "0")
    if not (text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS):
        raise AnswerError("the index of the answer is not a number")
    return int(text)
