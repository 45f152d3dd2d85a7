"""Sends questions about IDs to a few other members, the *witnesses*, while a client's request waits.

The request waits for all of their answers, because any witness may be the only one whose log still has
the ID. A dead member must not delay one request after another, so a witness is in one of three states:

    the witness                                    a request
    is neither of the following                    asks it, and waits up to `PATIENCE`
    is suspected                                   does not ask it
    is *silent*: it has let `PATIENCE` run out     does not ask it

A background task keeps asking a silent witness. The silence ends with its first answer, or when the
failure detector takes over by suspecting it.
"""

import asyncio
from contextlib import suppress
lazy from collections.abc import Iterable

from gossip.calls.reports import NoReport
from gossip.errors import GossipError
from gossip.events import MemberStatus
from gossip.wire.report import Question, Report
lazy from gossip.aio import Cluster
lazy from gossip.system.tasks import Tasks

__all__ = ["PATIENCE", "Witnesses"]

PATIENCE = 0.5
"""Seconds for which a request waits for the witnesses."""
MAX_RETRIES = 8
"""Open questions to silent witnesses. Each holds one of the slots that all reports share."""
FIRST_PAUSE = 0.25
LONGEST_PAUSE = 60.0
"""Seconds between the questions to a silent witness. The pause doubles from the first to the longest."""


class Witnesses:
    """Sends one agent's questions about IDs, and remembers which members are silent."""

    def __init__(self, cluster: Cluster, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._silent: set[str] = set()
        self._retries = asyncio.Semaphore(MAX_RETRIES)

    def is_slow(self, name: str) -> bool:
        """Whether a member is silent or suspected, so that it would not be asked."""
        return name in self._silent or self._cluster.internals.suspects(name)

    async def ask(
        self, names: Iterable[str], question: Question, seconds: float = PATIENCE
    ) -> dict[str, Report]:
        """Return the reports that arrive within these seconds, by witness."""
        asked = [name for name in names if not self.is_slow(name)]
        reports = await asyncio.gather(*(self._ask(name, question, seconds) for name in asked))
        return {
            name: report
            for name, report in zip(asked, reports, strict=True)
            if isinstance(report, Report)
        }

    async def _ask(self, name: str, question: Question, seconds: float) -> Report | NoReport:
        try:
            async with asyncio.timeout(seconds):
                return await self._cluster.internals.reports.ask(name, question)
        except TimeoutError:
            if name not in self._silent:
                self._silent.add(name)
                retrying = self._tasks.spawn(self._retry(name, question.name))
                retrying.add_done_callback(lambda _: self._silent.remove(name))
        except GossipError:
            pass  # the cluster has closed, so the request cannot fire either
        return NoReport.SILENT

    async def _retry(self, name: str, event_name: str) -> None:
        """Return when a silent witness has answered, or is no longer known to be alive."""
        pause = FIRST_PAUSE
        with suppress(GossipError):  # the cluster has closed
            while self._is_alive(name):
                async with self._retries:
                    report = await self._cluster.internals.reports.ask(name, Question(event_name))
                if report is not NoReport.SILENT:
                    return
                await asyncio.sleep(pause)
                pause = min(2 * pause, LONGEST_PAUSE)

    def _is_alive(self, name: str) -> bool:
        member = self._cluster.member(name)
        is_listed_alive = member is not None and member.status is MemberStatus.ALIVE
        return is_listed_alive and not self._cluster.internals.suspects(name)
