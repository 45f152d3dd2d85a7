"""Runs the programs that answer queries: Serf event handlers and watches of the type ``query``.

Queries bypass a handler's queue because their deadlines are short. The program's output is the
response. No response is sent if the output is empty or the exit code is not 0.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from agent.logs.lines import Value
from agent.model.watches import ScriptHandler
from agent.pools import witnesses
from agent.process.captured import MAX_OUTPUT, Tail
from agent.watches.outcomes import FAILED
from agent.watches.script import run_logged
from agent.watches.serf_handlers import query
from gossip.errors import GossipError
from gossip.events import Gap, QueryReceived

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.model.watches import Plan
    from agent.watches.serf_handlers import Invocation
    from gossip.aio import Cluster
    from gossip.wire.receipt import Receipt

__all__ = ["QueryHandlers"]

log = logging.getLogger(__name__)

QUEUE = 4096
"""Limit on queued queries per plan."""
MAX_ANSWERING = 8
"""Limit on concurrent queries per plan. Further queries wait."""


class QueryHandlers:
    """Answers the queries of an agent's pool.

    `count` awaits a handler, and records and returns its outcome.
    """

    def __init__(
        self, cluster: Cluster, count: Callable[[Awaitable[Receipt]], Awaitable[Receipt]]
    ) -> None:
        self._cluster = cluster
        self._count = count

    async def answer_all(self, plan: Plan) -> None:
        """Answer queries until the cluster closes. Cancellation kills the programs."""
        places = asyncio.Semaphore(MAX_ANSWERING)
        cluster = self._cluster
        async with (
            asyncio.TaskGroup() as answering,
            cluster.subscribe(limit=QUEUE, kinds=(QueryReceived,)) as queries,
        ):
            async for asked in queries:
                if isinstance(asked, Gap):
                    log.warning("query handler is too slow missed=%d", asked.missed)
                elif asked.name != witnesses.QUERY:
                    call = query(asked.name, asked.ltime, asked.payload)
                    if _wants(plan, call):
                        await places.acquire()
                        task = answering.create_task(self._answer(plan, call, asked))
                        task.add_done_callback(lambda _: places.release())

    async def _answer(self, plan: Plan, call: Invocation, asked: QueryReceived) -> None:
        await self._count(self._run_and_respond(plan, call, asked))

    async def _run_and_respond(self, plan: Plan, call: Invocation, asked: QueryReceived) -> Receipt:
        output = _Answer()
        outcome = await self._run(plan, call, output)
        if not (outcome.state.is_good and output.total):
            return outcome
        try:
            if output.total > MAX_OUTPUT:
                raise GossipError(f"the program printed {output.total} bytes")
            await self._cluster.respond(asked, output.data)
        except GossipError as error:
            log.warning("query not answered name=%s error=%s", Value(asked.name), Value(error))
            return FAILED
        return outcome

    async def _run(self, plan: Plan, call: Invocation, output: Tail) -> Receipt:
        """Run a plan's program, log its output, and return its outcome."""
        assert isinstance(plan.handler, ScriptHandler)  # noqa: S101 - see `agent.model.watches`
        what = f"{call.kind}:{call.name}" if call.name else call.kind
        env = call.environment(self._cluster.local_member())
        return await run_logged(("event", what), plan.handler.args, output, call.stdin, env)


def _wants(plan: Plan, call: Invocation) -> bool:
    return any(one.takes(call.kind, call.name) for one in plan.filters)


class _Answer(Tail):
    """The output of a program that answers a query."""

    @property
    def data(self) -> bytes:
        """The raw output."""
        return bytes(self._kept)
