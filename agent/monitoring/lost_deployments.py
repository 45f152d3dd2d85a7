"""Tells the operator that a later deployment has lost to an earlier one at this member.

Handlers go by Lamport time, so after a partition the busier side wins. `agent.deploy.undone` decides
whether that has happened, as it does for ``gossip receipts``. This file asks it whenever the dates of
this member's runs are out of order, logs the result, and keeps it for the overview. The finding ends
with the member's next run of that name.
"""

import asyncio
import logging
from contextlib import suppress
from functools import partial
lazy from collections.abc import Iterator

from agent.deploy.undone import describe_loss, seconds_alive, undone_run
from agent.logs.lines import Value
from gossip.errors import GossipError
from gossip.wire.report import Question, Report
lazy from gossip.aio import Cluster
lazy from gossip.system.tasks import Tasks

__all__ = ["LostDeployments"]

log = logging.getLogger(__name__)

PAUSE = 2.0
"""Seconds before a check. The senders have only just returned, and their clocks are to be read."""
MAX_PAUSES = 30
"""How often a check waits for the handlers of an agent that is starting."""


class LostDeployments:
    """The findings of one agent, by event name."""

    def __init__(self, cluster: Cluster, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._due: set[str] = set()
        self._found: dict[str, tuple[str, str]] = {}  # the winner's ID, and the description

    def check(self, name: str) -> None:
        """Begin to judge the last run of an event name. Only names of `latest` handlers come here."""
        if name not in self._due:
            self._due.add(name)
            self._tasks.spawn(self._judge(name))

    def current(self) -> Iterator[tuple[str, str]]:
        """Yield each name whose last run is still the wrong one, with the description."""
        for name, (winner, text) in self._found.items():
            last = self._own(name).last
            if last is not None and last.id == winner:
                yield name, text

    def _own(self, name: str) -> Report:
        return self._cluster.internals.reports.own(Question(name))

    async def _judge(self, name: str) -> None:
        for _ in range(MAX_PAUSES):
            await asyncio.sleep(PAUSE)
            if self._own(name).is_ready:
                break
        self._due.discard(name)
        report = self._own(name)
        runs = report.last, report.previous, report.overtaken
        senders = {run.origin for run in runs if run and run.origin}
        replies = {}
        with suppress(GossipError):  # the cluster has closed
            replies = await self._cluster.internals.reports.ask_all(senders, Question(name, "none"))
        report = self._own(name)  # again, so that all clocks are read at about the same time
        clocks = {sender: one for sender, one in replies.items() if isinstance(one, Report)}
        loser = undone_run(report, clocks, partial(seconds_alive, self._cluster))
        if loser is None or report.last is None:
            return
        found = report.last.id, describe_loss(report.last, loser)
        if self._found.get(name) != found:
            self._found[name] = found
            log.warning(
                "a later deployment has lost to an earlier one; fire the version that you want again"
                " name=%s winner=%s loser=%s",
                Value(name),
                Value(report.last.rank[1]),
                Value(loser.rank[1]),
            )
