"""Runs Serf event handlers and watches of the type ``query``.

A handler receives events one at a time, coalesced as in Serf's agent: a burst of joins is one run.
Queries bypass that queue because their deadlines are short. The program's output is the response.
No response is sent if the output is empty or the exit code is not 0.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from typing import TYPE_CHECKING

from agent.events.merged_events import BACKLOG, MEMBER_KINDS, MergedEvents
from agent.logs.lines import Value
from agent.model.event_filters import USER
from agent.model.watches import QUERY, ScriptHandler
from agent.pools import witnesses
from agent.process.captured import MAX_OUTPUT, Tail
from agent.watches.script import run_logged
from agent.watches.serf_handlers import member_event, query, user_event
from gossip.errors import GossipError
from gossip.events import Gap, MemberStatus, QueryReceived, UserEvent
from gossip.system.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.events.merged_events import Shown
    from agent.events.user_events import UserEvents
    from agent.model.watches import Plan
    from agent.watches.missed import MissedEvents
    from agent.watches.serf_handlers import Invocation
    from gossip.api.subscriptions import Subscription

__all__ = ["PoolEvents"]

log = logging.getLogger(__name__)

QUEUE = 4096
"""Limit on queued events per plan. A full queue drops its oldest event."""
MAX_ANSWERING = 8
"""Limit on concurrent queries per plan. Further queries wait."""


class PoolEvents:
    """Runs the programs that handle the events and queries of an agent's pool.

    The cluster must be started before the first plan runs. User events that arrive earlier, such as
    those of a rejoin, are kept for the first plans. `count` awaits a handler and records whether it
    succeeded.
    """

    def __init__(
        self,
        user_events: UserEvents,
        count: Callable[[Awaitable[bool]], Awaitable[None]],
        missed: MissedEvents,
    ) -> None:
        self._cluster = user_events.cluster
        self._user_events = user_events
        self._count = count
        self._merged: MergedEvents | None = None
        self._missed = missed
        self._early: Subscription[UserEvent] | None
        self._early = self._cluster.subscribe(limit=BACKLOG, kinds=(UserEvent,))
        self._tasks = Tasks(log)

    def forget_early_events(self) -> None:
        """Stop keeping events for the first plans, because there are none."""
        if self._early is not None:
            self._early.close()
            self._early = None

    async def close(self) -> None:
        """Stop merging events. Idempotent."""
        self.forget_early_events()
        await self._tasks.cancel()

    async def run(self, plan: Plan) -> None:
        """Run a plan until the cluster closes. Cancellation kills its programs."""
        if plan.kind == QUERY:
            await self._answer_all(plan)
        else:
            await self._handle_all(plan)

    async def _handle_all(self, plan: Plan) -> None:
        merged, queue = self._events(), _Queue()

        def waiting() -> int:
            calls = [*queue.calls, *(self._wanted(plan, event) for event in merged.delayed())]
            return queue.dropped + sum(call is not None and call.kind == USER for call in calls)

        with self._missed.counting(plan, waiting):
            async with (
                asyncio.TaskGroup() as group,
                merged.subscribe(BACKLOG, lambda: None) as events,
            ):
                handling = group.create_task(self._handle_queued(plan, queue))
                async for event in events:
                    if isinstance(event, Gap):
                        queue.dropped += event.missed
                    elif call := self._wanted(plan, event):
                        queue.put(call)
                handling.cancel()

    async def _handle_queued(self, plan: Plan, queue: _Queue) -> None:
        while True:
            call = await queue.get()
            dropped, queue.dropped = queue.dropped, 0
            self._missed.report(plan, dropped, "the handler is too slow")
            self._missed.wake.set()
            await self._count(self._run(plan, call, Tail()))

    def _wanted(self, plan: Plan, event: Shown) -> Invocation | None:
        call = self._invocation(event)
        return call if call and _wants(plan, call) else None

    def _events(self) -> MergedEvents:
        if self._merged is None:
            # As in Serf, handlers first see a join for every member, starting with this node.
            cluster = self._cluster
            alive = [one for one in cluster.members() if one.status is MemberStatus.ALIVE]
            self._merged = MergedEvents(cluster, lambda: None, known=alive, early=self._early)
            self._early = None
            self._user_events.kept.listeners.add(self._missed.wake)
            self._tasks.spawn(self._merged.run())
        return self._merged

    def _invocation(self, event: Shown) -> Invocation | None:
        """Build the handler input for an event. Return None for queries and filtered events."""
        match event:
            case UserEvent():
                try:
                    read = self._user_events.read(event)
                except GossipError:
                    return None  # `UserEvents.receive` logs it
                return user_event(read.name, event.ltime, read.payload) if read else None
            case QueryReceived():
                return None
            case _:
                return member_event(MEMBER_KINDS[event.kind], event.members)

    async def _answer_all(self, plan: Plan) -> None:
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

    async def _run_and_respond(self, plan: Plan, call: Invocation, asked: QueryReceived) -> bool:
        output = _Answer()
        if not await self._run(plan, call, output):
            return False
        if not output.total:
            return True
        try:
            if output.total > MAX_OUTPUT:
                raise GossipError(f"the program printed {output.total} bytes")
            await self._cluster.respond(asked, output.data)
        except GossipError as error:
            log.warning("query not answered name=%s error=%s", Value(asked.name), Value(error))
            return False
        return True

    async def _run(self, plan: Plan, call: Invocation, output: Tail) -> bool:
        """Run a plan's program, log its output, and return whether it succeeded."""
        assert isinstance(plan.handler, ScriptHandler)  # noqa: S101 - see `agent.model.watches`
        what = f"{call.kind}:{call.name}" if call.name else call.kind
        env = call.environment(self._cluster.local_member())
        return await run_logged(("event", what), plan.handler.args, output, call.stdin, env)


def _wants(plan: Plan, call: Invocation) -> bool:
    return any(one.takes(call.kind, call.name) for one in plan.filters)


class _Queue:
    """The events that wait for one handler."""

    def __init__(self) -> None:
        self.calls: deque[Invocation] = deque(maxlen=QUEUE)
        self.dropped = 0
        self._filled = asyncio.Event()

    def put(self, call: Invocation) -> None:
        self.dropped += len(self.calls) == self.calls.maxlen
        self.calls.append(call)
        self._filled.set()

    async def get(self) -> Invocation:
        while not self.calls:
            self._filled.clear()
            await self._filled.wait()
        return self.calls.popleft()


class _Answer(Tail):
    """The output of a program that answers a query."""

    @property
    def data(self) -> bytes:
        """The raw output."""
        return bytes(self._kept)
