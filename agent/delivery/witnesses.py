"""Asks a few other members, the *witnesses*, what their event logs have under an ID.

A client's request waits meanwhile, so the wait ends as early as it can:

    the witness                                      the request
    has a log that covers the whole retention        goes on at its answer
    has joined recently, or has a shorter retention  also waits for the others, up to `PATIENCE`
    is suspected                                     does not ask it
    has left an earlier question open for too long   does not wait for it

So a dead or distant member delays a request only if no nearer witness has the whole log.

A request with ``?retain`` wants the answers of all witnesses that are not silent. In a quiet pool,
an expired event lingers in the logs of the oldest members, which still drop its ID. Only they can
show that the request would be a rollback that never runs.

A question that is still open when its request goes on is *late*. It keeps running, because a
cancellation would close the connection, and each request would have to dial again. A witness gets no
further question until it has answered its late one. So questions do not pile up at a dead member.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from gossip.errors import GossipError
from gossip.wire.report import Report

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.aio import Cluster
    from gossip.system.tasks import Tasks
    from gossip.wire.report import Question

__all__ = ["PATIENCE", "Witnesses"]

PATIENCE = 0.5
"""Seconds for which a request waits for the witnesses."""
MAX_LATE = 8
"""Late questions that keep running. Each holds one of the slots that all reports share."""


class _Late(NamedTuple):
    """A late question, and the loop's time from which its witness counts as silent."""

    call: asyncio.Task[None]
    deadline: float


class Witnesses:
    """Sends one agent's questions about IDs, and remembers which members are slow to answer."""

    def __init__(self, cluster: Cluster, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._late: dict[str, _Late] = {}  # by witness

    def is_slow(self, name: str) -> bool:
        """Whether a member is suspected or has a late question, so that another is a better choice."""
        return name in self._late or self._cluster.internals.suspects(name)

    async def ask(
        self, names: Iterable[str], question: Question, *, wants_all: bool
    ) -> list[Report]:
        """Return the reports that arrive in time.

        Unless the caller `wants_all`, the first report about a whole log ends the wait.
        """
        reports: list[Report] = []
        deadline = asyncio.get_running_loop().time() + PATIENCE
        calls = {
            name: self._tasks.spawn(self._ask(name, question, self._late.get(name), reports))
            for name in names
            if not self._cluster.internals.suspects(name)
        }
        waiting = set(calls.values())
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout_at(deadline):
                    while waiting and (wants_all or not any(map(self._is_whole, reports))):
                        _, waiting = await asyncio.wait(
                            waiting, return_when=asyncio.FIRST_COMPLETED
                        )
        finally:
            for name, call in calls.items():
                if not call.done():
                    self._leave_running(name, _Late(call, deadline))
        return list(reports)  # a copy, because late questions still append to the list

    async def _ask(
        self, name: str, question: Question, earlier: _Late | None, reports: list[Report]
    ) -> None:
        """Append a witness's report to `reports`, unless the `earlier` question stays open."""
        if earlier is not None:
            seconds = earlier.deadline - asyncio.get_running_loop().time()
            await asyncio.wait([earlier.call], timeout=max(seconds, 0))
            if not earlier.call.done():
                return
        with suppress(GossipError):  # the cluster has closed, so the request cannot fire either
            report = await self._cluster.internals.reports.ask(name, question)
            if isinstance(report, Report):
                reports.append(report)

    def _is_whole(self, report: Report) -> bool:
        retention = self._cluster.config.event_retention
        return report.in_log is not None and report.in_log.covers >= retention

    def _leave_running(self, name: str, late: _Late) -> None:
        if name in self._late or len(self._late) >= MAX_LATE:
            late.call.cancel()
            return
        self._late[name] = late
        late.call.add_done_callback(lambda _: self._late.pop(name))
