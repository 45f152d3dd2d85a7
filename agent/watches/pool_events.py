"""Runs Serf event handlers and watches of the type ``query``.

A handler receives events one at a time, coalesced as in Serf's agent: a burst of joins is one run.
Queries bypass its queue because their deadlines are short. The program's output is the response.
No response is sent if the output is empty or the exit code is not 0.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING

from agent.events.merged_events import BACKLOG, MEMBER_KINDS, MemberChange, MergedEvents
from agent.logs.lines import Value
from agent.model.watches import ScriptHandler
from agent.pools import witnesses
from agent.process.captured import MAX_OUTPUT, Tail
from agent.watches.event_reader import warn_missed
from agent.watches.handler_queue import HandlerQueue
from agent.watches.outcomes import FAILED
from agent.watches.script import run_logged
from agent.watches.serf_handlers import member_event, query
from gossip.errors import GossipError
from gossip.events import Gap, MemberStatus, QueryReceived, UserEvent
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.model.watches import Plan
    from agent.watches.event_reader import EventReader
    from agent.watches.serf_handlers import Invocation
    from gossip.aio import Cluster
    from gossip.wire.receipt import Receipt

__all__ = ["PoolEvents"]

log = logging.getLogger(__name__)

QUEUE = 4096
"""Limit on queued queries per plan."""
MAX_ANSWERING = 8
"""Limit on concurrent queries per plan. Further queries wait."""


class PoolEvents:
    """Runs the programs that handle the events and queries of an agent's pool.

    The cluster must be started before the first plan runs. `count` awaits a handler, and records
    and returns its outcome.
    """

    def __init__(
        self, cluster: Cluster, count: Callable[[Awaitable[Receipt]], Awaitable[Receipt]]
    ) -> None:
        self._cluster = cluster
        self._count = count
        self._merged: MergedEvents | None = None
        self._tasks = Tasks(log)

    async def close(self) -> None:
        """Stop merging events. Idempotent."""
        await self._tasks.cancel()

    async def handle_all(self, plan: Plan, reader: EventReader | None) -> None:
        """Run an event handler until the cluster closes. Cancellation kills its program."""
        queue = HandlerQueue(plan, reader, partial(self._handle, plan))
        async with (
            asyncio.TaskGroup() as group,
            self._events().subscribe(BACKLOG, lambda: None) as events,
        ):
            handling = group.create_task(queue.run())
            async for event in events:
                match event:
                    case MemberChange():
                        call = member_event(MEMBER_KINDS[event.kind], event.members)
                        if _wants(plan, call):
                            queue.put(call)
                    case UserEvent(coalesce=True):  # the handler reads it from the log
                        queue.end_burst()
                    case Gap():
                        warn_missed(plan, event.missed, "the agent is too busy")
                        queue.end_burst()
            handling.cancel()

    async def _handle(self, plan: Plan, call: Invocation) -> Receipt:
        return await self._count(self._run(plan, call, Tail()))

    def _events(self) -> MergedEvents:
        if self._merged is None:
            # As in Serf, handlers first see a join for every member, starting with this node.
            cluster = self._cluster
            alive = [one for one in cluster.members() if one.status is MemberStatus.ALIVE]
            self._merged = MergedEvents(cluster, lambda: None, known=alive)
            self._tasks.spawn(self._merged.run())
        return self._merged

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
