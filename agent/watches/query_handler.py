"""Runs the programs that answer queries: Serf event handlers and watches of the type ``query``.

Queries bypass a handler's queue because their deadlines are short. The program's output is the
response. No response is sent if the output is empty or the exit code is not 0. A sender that
asks for outcomes is told the reason and the exit code, never the output.
"""

import asyncio
import logging
from contextlib import nullcontext
from math import inf
lazy from collections.abc import Awaitable, Callable

from agent.logs.lines import Value
from agent.model.watches import ScriptHandler
from agent.pools import witnesses
from agent.process.captured import MAX_OUTPUT, Tail
from agent.watches.noted_runs import note_receipt, run_note
from agent.watches.script import run_logged
from agent.watches.serf_handlers import query
from gossip.calls.queries import unsent
from gossip.errors import GossipError, LimitError
from gossip.handlers.outcomes import FAILED, HANDLED
from gossip.handlers.runner import NotStartedError
from gossip.system.tasks import Tasks
from gossip.wire.query_outcome import QueryOutcome, QueryState
lazy from agent.model.watches import Plan
lazy from agent.watches.serf_handlers import Invocation
lazy from gossip.aio import Cluster
lazy from gossip.calls.queries import QueryRun
lazy from gossip.events import QueryReceived
lazy from gossip.wire.receipt import Receipt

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
        """Answer queries until cancelled. Cancellation ends the programs."""
        slots, tasks = asyncio.Semaphore(MAX_ANSWERING), Tasks(log)
        unfinished: set[asyncio.Task[QueryOutcome]] = set()

        def start(asked: QueryReceived) -> QueryRun | None:
            call = query(asked.name, asked.ltime, asked.payload)
            if asked.name == witnesses.QUERY or not _wants(plan, call):
                return None
            if len(unfinished) >= MAX_ANSWERING + QUEUE:
                log.warning("query handler is too slow name=%s", Value(asked.name))
                return QueryOutcome(QueryState.BUSY)
            task = tasks.spawn(self._answer(plan, call, asked, slots))
            unfinished.add(task)
            task.add_done_callback(unfinished.discard)
            return task

        handlers = self._cluster.query_handlers.others
        handlers.append(start)
        try:
            await asyncio.Future()
        finally:
            handlers.remove(start)
            await tasks.cancel()

    async def _answer(
        self, plan: Plan, call: Invocation, asked: QueryReceived, slots: asyncio.Semaphore
    ) -> QueryOutcome:
        assert isinstance(plan.handler, ScriptHandler)  # noqa: S101 - see `agent.model.watches`
        handler, outcome = plan.handler, QueryOutcome(QueryState.FAILED)

        async def run() -> Receipt:
            nonlocal outcome
            output = _Answer()
            outcome = await self._run(plan, handler, call, output)
            if outcome.state.is_failure:
                return FAILED
            if not output.total:
                return HANDLED
            outcome = await self._respond(asked, output)
            return HANDLED if outcome.state is QueryState.ANSWERED else FAILED

        async with slots:
            await self._count(run())
        return outcome

    async def _run(
        self, plan: Plan, handler: ScriptHandler, call: Invocation, output: Tail
    ) -> QueryOutcome:
        """Run a program. Its outcome is `NO_ANSWER` if it succeeds."""
        subject = "event", f"{call.kind}:{call.name}" if call.name else call.kind
        env = call.environment(self._cluster.local_member())
        clock = asyncio.get_running_loop().time
        ends_at = clock() + (handler.timeout or inf)
        try:
            with run_note(plan, [call.name], is_fired=False) as note:
                noting = note.beginning_with(nullcontext)
                receipt = await run_logged(
                    subject,
                    handler.args,
                    output,
                    call.stdin,
                    env,
                    timeout=handler.timeout,
                    noting=noting,
                )
        except NotStartedError:
            return QueryOutcome(QueryState.NOT_STARTED)
        note_receipt(note, receipt)
        if receipt.state.is_good:
            return QueryOutcome(QueryState.NO_ANSWER)
        if receipt.exit is not None:
            return QueryOutcome(QueryState.FAILED, receipt.exit)
        return QueryOutcome(QueryState.TIMED_OUT if clock() >= ends_at else QueryState.NOT_STARTED)

    async def _respond(self, asked: QueryReceived, output: _Answer) -> QueryOutcome:
        try:
            if output.total > MAX_OUTPUT:
                raise LimitError(f"the program printed {output.total} bytes")
            await self._cluster.respond(asked, output.data)
        except GossipError as error:
            log.warning("query not answered name=%s error=%s", Value(asked.name), Value(error))
            return unsent(error)
        return QueryOutcome(QueryState.ANSWERED)


def _wants(plan: Plan, call: Invocation) -> bool:
    return any(one.takes(call.kind, call.name) for one in plan.filters)


class _Answer(Tail):
    """The output of a program that answers a query."""

    @property
    def data(self) -> bytes:
        """The raw output."""
        return bytes(self._kept)
