"""Asks members for their reports, and gives this member's; see `gossip.wire.report`.

A receipt is about an event that both sides still have in their logs. A report needs no log, so it
can say days later what a member ran. It is a call over TCP, on channels that reach no handler of
the application.
"""

import asyncio
import json
from enum import Enum
from functools import partial
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable

from gossip.errors import AskError, AskUnsupportedError, NoHandlerError
from gossip.system.records import from_data, to_data
from gossip.system.stops import run_steps
from gossip.wire.ask import FOR_REPORTS
from gossip.wire.report import Question, Report
lazy from gossip.calls.answering import Answering
lazy from gossip.calls.asking import Asking
lazy from gossip.calls.queries import QueryHandler
lazy from gossip.driver.streams import Streams
lazy from gossip.events import QueryReceived
lazy from gossip.system.machine import Machine
lazy from gossip.wire.address import Address
lazy from gossip.wire.stream import StreamCodec

__all__ = ["MAX_ASKED", "MAX_ASKERS", "NoReport", "Reply", "Reports"]

REPORT_QUERY = "_serf_report"
MAX_ASKED = 32
"""Members that are asked at a time, and whose channels are kept."""
MAX_ASKERS = 16
"""Channels that other members may keep to this one."""
MAX_QUESTION = 16 * 1024
"""Bytes."""
TIMEOUT = 3.0
"""Seconds after which a member counts as silent."""
MAX_SILENCE = 300
"""Characters of the reason for a silence, part of which a peer may have written."""


class NoReport(Enum):
    """Why a member gave no report."""

    SILENT = "it did not answer"
    UNSUPPORTED = "it is not a gossip-agent member"


class Reply(NamedTuple):
    """The result of a question. With `NoReport.SILENT`, `silence` says what was observed."""

    report: Report | NoReport
    silence: str = ""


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

    async def answers_at(self, name: str, address: Address, seconds: float) -> bool:
        """See `gossip.calls.asking.Asking.answers_at`."""
        return await self._asking.answers_at(name, address, seconds)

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
        await run_steps(self._asking.close, self._answering.close)

    async def ask(self, member: str, question: Question) -> Report | NoReport:
        """Return the report of a member, which may be this one."""
        return (await self.inquire(member, question)).report

    async def inquire(self, member: str, question: Question) -> Reply:
        """Like `ask`, with the reason for a silence."""
        try:
            answer = await self.call(member, REPORT_QUERY, _encode(question))
            report = from_data(Report, json.loads(answer))
        except AskUnsupportedError, NoHandlerError:
            return Reply(NoReport.UNSUPPORTED)
        except AskError as error:
            return Reply(NoReport.SILENT, (error.observed or str(error))[:MAX_SILENCE])
        except ValueError, RecursionError:
            return Reply(NoReport.SILENT, "its answer cannot be read")
        if not report.is_ready:
            return Reply(NoReport.SILENT, "it answered that it is not ready yet")
        return Reply(report)

    async def ask_all(
        self, members: Iterable[str], question: Question
    ) -> dict[str, Report | NoReport]:
        """Return the reports of many members. Other callers get their turns in between."""
        replies = await self.inquire_all(members, question)
        return {member: reply.report for member, reply in replies.items()}

    async def inquire_all(self, members: Iterable[str], question: Question) -> dict[str, Reply]:
        """Like `ask_all`, with the reason for each silence."""
        replies = dict.fromkeys(members, Reply(NoReport.SILENT))
        waiting = iter(replies)

        async def ask_next() -> None:
            for member in waiting:
                replies[member] = await self.inquire(member, question)

        await asyncio.gather(*(ask_next() for _ in range(min(MAX_ASKED, len(replies)))))
        return replies

    async def _answer(self, query: QueryReceived) -> bytes | None:
        try:
            question = from_data(Question, json.loads(query.payload[:MAX_QUESTION]))
        except ValueError, RecursionError:
            return None
        return _encode(self.own(question))

    def own(self, question: Question) -> Report:
        """Return this member's report at once. Call it only after `start`."""
        report = Report(
            now=float(self._machine.wall()),
            healthy_for=self.uptime,
            uptime=self.uptime,
            idle_for=self.uptime,
            is_leaving=self._is_leaving(),
            has_check=False,  # only an agent has checks
        )
        for source in self.sources:
            report = source(question, report)
        return report


def _encode(record: Question | Report) -> bytes:
    return json.dumps(to_data(record), separators=(",", ":")).encode()
