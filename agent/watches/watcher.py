"""Runs the agent's watches. Each queries an endpoint and calls its handler, one run at a time.

Requests are dispatched and forwarded like a client's, but in process. Watches therefore work even
when the HTTP listener is disabled.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from typing import TYPE_CHECKING, assert_never

from agent.check_runners.names import Names
from agent.logs.lines import Value
from agent.net.dial import Dialer
from agent.watches.plan import KV_TYPES, QUERY, HttpHandler, ScriptHandler
from agent.watches.pool_events import PoolEvents
from agent.watches.progress import AnswerError, Progress
from agent.watches.script import run_handler
from agent.watches.webhook import call_handler
from gossip.errors import GossipError
from gossip.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable

    from agent.agent import Agent
    from agent.forward.messages import Answer
    from agent.watches.plan import Plan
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


class Watches:
    """Runs the watches of one agent.

    `ask(target, token)` runs a GET inside the agent. `agent` is required for plans that handle pool
    events or queries.
    """

    def __init__(
        self, ask: Callable[[str, str], Awaitable[Answer]], agent: Agent | None = None
    ) -> None:
        self._ask = ask
        self._pool = None if agent is None else PoolEvents(agent, self._count)
        if agent is not None:
            agent.answering.append(self._may_answer)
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
        self._running = [*kept, *((plan, self._tasks.spawn(self._run(plan))) for plan in wanted)]

    async def close(self) -> None:
        """Stop all watches and their handlers. Idempotent."""
        self._closed = True
        self._running.clear()
        try:
            await self._tasks.cancel()
            if self._pool is not None:
                await self._pool.close()
        finally:
            self._names.close()

    def stats(self) -> dict[str, int]:
        """Return the gauges ``watching`` and ``handling``, and the cumulative counters."""
        return {"watching": len(self._running), "handling": self._handling, **self._counts}

    def _may_answer(self, name: str) -> bool:
        return any(one.takes(QUERY, name) for plan, _ in self._running for one in plan.filters)

    async def _run(self, plan: Plan) -> None:
        if plan.filters:
            assert self._pool is not None  # noqa: S101 - such plans require an agent
            await self._pool.run(plan)
            return
        progress = Progress(plan, wait=WAIT)
        while True:
            try:
                news = await self._next(progress, plan)
            except GossipError as error:
                delay = progress.failed()
                self._counts["errors"] += 1
                log.error("watch failed type=%s error=%s retry=%gs", plan.kind, Value(error), delay)
                await asyncio.sleep(delay)
                continue
            if news is not None:
                await self._handle(plan, news)
            await asyncio.sleep(progress.pause)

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
