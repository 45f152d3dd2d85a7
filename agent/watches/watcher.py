"""Runs the agent's watches. Each queries an endpoint and calls its handler, one run at a time.

Requests are dispatched and forwarded like a client's, but in process. Watches therefore work even
when the HTTP listener is disabled.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from typing import TYPE_CHECKING, assert_never

from agent.logs.lines import Value
from agent.model.watches import EVENT, KV_TYPES, POOL, QUERY, HttpHandler, ScriptHandler
from agent.net.dial import Dialer
from agent.net.names import Names
from agent.watches.missed import MissedEvents
from agent.watches.pool_events import PoolEvents
from agent.watches.progress import PEEK_INTERVAL, AnswerError, Progress
from agent.watches.script import run_handler
from agent.watches.webhook import call_handler
from gossip.errors import GossipError
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Iterator
    from pathlib import Path

    from agent.events.user_events import UserEvents
    from agent.forward.messages import Answer
    from agent.model.watches import Plan
    from agent.watches.progress import News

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
PEEK_TIMEOUT = 1.0
"""Seconds that a peek may take. It can wait for a server to resolve the token."""


class Watches:
    """Runs the watches of one agent.

    `ask(target, token)` runs a GET inside the agent. `user_events` is required for plans that
    handle pool events or queries. `folder` keeps the count of missed events across a restart.
    """

    def __init__(
        self,
        ask: Callable[[str, str], Awaitable[Answer]],
        user_events: UserEvents | None = None,
        folder: Path | None = None,
    ) -> None:
        self._ask = ask
        self._missed = MissedEvents(folder)
        self._pool = PoolEvents(user_events, self._count, self._missed) if user_events else None
        self._starting = user_events is not None
        self._names = Names()
        self._dialer = Dialer(self._names)
        self._running: list[tuple[Plan, asyncio.Task[None]]] = []
        self._counts: Counter[str] = Counter(errors=0, handled=0, handlers_failed=0)
        self._handling = 0
        self._closed = False
        self._tasks = Tasks(log)

    def follow(self, plans: Iterable[Plan]) -> None:
        """Run exactly these plans. Those already running continue undisturbed.

        The handler of a removed plan is killed with its child processes. Does nothing after
        `close`.
        """
        if self._closed:
            return
        wanted = list(plans)
        kept = []
        for plan, task in self._running:
            if plan in wanted and not task.done():
                wanted.remove(plan)
                kept.append((plan, task))
            else:
                task.cancel()
        starting, self._starting = self._starting, False
        if starting:
            self._missed.start()
        if self._pool is not None and not any(plan.kind == POOL for plan in wanted):
            self._pool.forget_early_events()
        new = [(plan, self._tasks.spawn(self._run(plan, from_start=starting))) for plan in wanted]
        self._running = [*kept, *new]

    async def close(self) -> None:
        """Stop all watches and their handlers. Idempotent."""
        self._closed = True
        self._running.clear()
        try:
            await self._tasks.cancel()
            if self._pool is not None:
                await self._pool.close()
            await self._missed.close()
        finally:
            self._names.close()

    def stats(self) -> dict[str, int]:
        """Return the gauges ``watching`` and ``handling``, and the cumulative counters."""
        return {"watching": len(self._running), "handling": self._handling, **self._counts}

    def may_answer(self, name: str) -> bool:
        """Whether a running plan takes queries with this name."""
        return any(one.takes(QUERY, name) for plan, _ in self._running for one in plan.filters)

    async def _run(self, plan: Plan, *, from_start: bool) -> None:
        if plan.filters:
            assert self._pool is not None  # noqa: S101 - such plans require the pool
            await self._pool.run(plan)
            return
        progress = Progress(plan, wait=WAIT, from_start=from_start)
        with self._missed.counting(plan, lambda: progress.waiting):
            try:
                await self._watch(progress, plan)
            finally:
                await self._peek(progress, plan)

    async def _watch(self, progress: Progress, plan: Plan) -> None:
        while True:
            try:
                news = await self._next(progress, plan)
            except GossipError as error:
                delay = progress.failed()
                self._counts["errors"] += 1
                log.error("watch failed type=%s error=%s retry=%gs", plan.kind, Value(error), delay)
                await asyncio.sleep(delay)
                continue
            self._missed.report(plan, progress.take_missed(), "they have left the agent's list")
            if news is not None:
                with self._peeking(progress, plan):
                    await self._handle(plan, news)
            await asyncio.sleep(progress.pause)

    @contextlib.contextmanager
    def _peeking(self, progress: Progress, plan: Plan) -> Iterator[None]:
        """Count the events that arrive during the block, in case the agent is killed."""

        async def peek() -> None:
            while progress.can_peek:
                await asyncio.sleep(PEEK_INTERVAL)
                await self._peek(progress, plan)

        self._missed.wake.set()  # the events that waited are in this run
        task = self._tasks.spawn(peek())
        try:
            yield
        finally:
            task.cancel()

    async def _peek(self, progress: Progress, plan: Plan) -> None:
        if not progress.can_peek:
            return
        with contextlib.suppress(GossipError, TimeoutError):  # the next request reports it
            async with asyncio.timeout(PEEK_TIMEOUT):
                answer = await self._ask(progress.target(peek=True), plan.token)
            if answer.status == 200:
                progress.peeked(answer.body, answer.headers.get)
                self._missed.wake.set()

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
        if len(answer.body) < LARGE or plan.kind == EVENT:  # a thread could race with a peek
            return progress.answered(index, answer.body, elapsed, answer.headers.get)
        return await asyncio.to_thread(progress.answered, index, answer.body, elapsed)

    async def _handle(self, plan: Plan, news: News) -> None:
        match plan.handler:
            case ScriptHandler() as handler:
                await self._count(run_handler(handler, news))
            case HttpHandler() as handler:
                await self._count(call_handler(self._dialer, handler, news))
            case None:
                pass
            case _:
                assert_never(plan.handler)

    async def _count(self, handling: Awaitable[bool]) -> None:
        """Await a handler and count its outcome."""
        self._counts["handled"] += 1
        self._handling += 1
        try:
            succeeded = await handling
        finally:
            self._handling -= 1
        self._counts["handlers_failed"] += not succeeded


def _index_of(answer: Answer) -> int:
    text = answer.headers.get("X-Consul-Index", "0")
    if not (text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS):
        raise AnswerError("the index of the answer is not a number")
    return int(text)
