"""Runs Serf event handlers.

A handler receives events one at a time, coalesced as in Serf's agent: a burst of joins is one run.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING

from agent.events.merged_events import BACKLOG, MEMBER_KINDS, MemberChange, MergedEvents
from agent.model.watches import ScriptHandler
from agent.process.captured import Tail
from agent.watches.event_reader import warn_missed
from agent.watches.handler_queue import HandlerQueue
from agent.watches.script import run_logged
from agent.watches.serf_handlers import member_event
from gossip.events import Gap, MemberStatus, UserEvent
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


class PoolEvents:
    """Runs the programs that handle the events of an agent's pool.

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

    async def _run(self, plan: Plan, call: Invocation, output: Tail) -> Receipt:
        """Run a plan's program, log its output, and return its outcome."""
        assert isinstance(plan.handler, ScriptHandler)  # noqa: S101 - see `agent.model.watches`
        what = f"{call.kind}:{call.name}" if call.name else call.kind
        env = call.environment(self._cluster.local_member())
        return await run_logged(("event", what), plan.handler.args, output, call.stdin, env)


def _wants(plan: Plan, call: Invocation) -> bool:
    return any(one.takes(call.kind, call.name) for one in plan.filters)
