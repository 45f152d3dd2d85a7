"""Asks members for their reports, and gives this member's; see `gossip.wire.report`.

A receipt is about an event that both sides still have in their logs. A report needs no log, so it
can say days later what a member ran. It is a call over TCP, on channels that reach no handler of
the application.
"""

from __future__ import annotations

import asyncio
import json
from enum import Enum
from functools import partial
from typing import TYPE_CHECKING

from gossip.errors import AskError, AskUnsupportedError, NoHandlerError
from gossip.system.records import from_data, to_data
from gossip.wire.ask import FOR_REPORTS
from gossip.wire.report import Question, Report

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from gossip.api.answering import Answering
    from gossip.api.asking import Asking
    from gossip.api.queries import QueryHandler
    from gossip.driver.streams import Streams
    from gossip.events import QueryReceived
    from gossip.system.machine import Machine
    from gossip.wire.stream import StreamCodec

__all__ = ["MAX_ASKED", "MAX_ASKERS", "NoReport", "Reports"]

REPORT_QUERY = "_serf_report"
MAX_ASKED = 32
"""Members that are asked at a time, and whose channels are kept."""
MAX_ASKERS = 16
"""Channels that other members may keep to this one."""
MAX_QUESTION = 16 * 1024
"""Bytes."""
TIMEOUT = 3.0
"""Seconds after which a member counts as silent."""


class NoReport(Enum):
    """Why a member gave no report."""

    SILENT = "it did not answer"
    UNSUPPORTED = "it is not a gossip-agent member of release 0.5.0 or later"


class Reports:
    """Both sides of the reports of one member.

    Attributes:
        sources: each adds what it knows to this member's report.
    """

    def __init__(
        self, asking: Asking, answering: Answering, *, is_leaving: Callable[[], bool]
    ) -> None:
        self.sources: list[Callable[[Question, Report], Report]] = []
        self._asking = asking
        self._answering = answering
        self._is_leaving = is_leaving
        self._slots = asyncio.Semaphore(MAX_ASKED)
        self.answer(REPORT_QUERY, self._answer)

    def answer(self, query: str, handler: QueryHandler) -> None:
        """Answer one of the library's own calls on these channels."""
        self._answering.internal[query] = handler

    async def call(self, member: str, query: str, payload: bytes) -> bytes:
        """Make such a call, or raise `AskError`."""
        async with self._slots:
            return await self._asking.ask(member, query, payload, TIMEOUT)

    def start(self, codec: StreamCodec, machine: Machine, streams: Streams) -> None:
        """Allow questions in both directions."""
        self._machine = machine
        self._started_at = machine.clock()
        self._asking.start(codec, lambda: FOR_REPORTS + machine.nonce())
        streams.on_report_channel = partial(self._answering.serve, codec, machine.nonce)

    @property
    def uptime(self) -> float:
        """The seconds since `start`."""
        return float(self._machine.clock() - self._started_at)

    async def close(self) -> None:
        """End all questions and channels."""
        await self._asking.close()
        await self._answering.close()

    async def ask(self, member: str, question: Question) -> Report | NoReport:
        """Return the report of a member, which may be this one."""
        try:
            answer = await self.call(member, REPORT_QUERY, _encode(question))
            report = from_data(Report, json.loads(answer))
        except (AskUnsupportedError, NoHandlerError):
            return NoReport.UNSUPPORTED
        except (AskError, ValueError, RecursionError):
            return NoReport.SILENT
        return report if report.is_ready else NoReport.SILENT

    async def ask_all(
        self, members: Iterable[str], question: Question
    ) -> dict[str, Report | NoReport]:
        """Return the reports of many members. Other callers get their turns in between."""
        reports: dict[str, Report | NoReport] = dict.fromkeys(members, NoReport.SILENT)
        waiting = iter(reports)

        async def ask_next() -> None:
            for member in waiting:
                reports[member] = await self.ask(member, question)

        await asyncio.gather(*(ask_next() for _ in range(min(MAX_ASKED, len(reports)))))
        return reports

    async def _answer(self, query: QueryReceived) -> bytes | None:
        try:
            question = from_data(Question, json.loads(query.payload[:MAX_QUESTION]))
        except (ValueError, RecursionError):
            return None
        report = Report(
            now=float(self._machine.wall()),
            healthy_for=self.uptime,
            uptime=self.uptime,
            idle_for=self.uptime,
            is_leaving=self._is_leaving(),
        )
        for source in self.sources:
            report = source(question, report)
        return _encode(report)


def _encode(record: Question | Report) -> bytes:
    return json.dumps(to_data(record), separators=(",", ":")).encode()
