"""Lets a crowd answer receipts and reports, as our agents do whose handler succeeds at once.

The crowd does not gossip. An event counts as delivered once the agent has sent it to any member.
"""

import asyncio
import json
import os
import time
from base64 import b64encode

from gossip.consul_events import fired_event
from gossip.driver.channel import Channel
from gossip.roster.awaited_elsewhere import AWAITED_CALL
from gossip.serf.event_log.latest import rank_of
from gossip.system.records import from_data, to_data
from gossip.wire.ask import AskAnswer, AskRequest, AskState
from gossip.wire.failures import FailureAnswer
from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptState
from gossip.wire.report import FailingCheck, Question, Report, Run
lazy from gossip.wire.messages import Ping
lazy from gossip.wire.receipt import ReceiptQuestion
lazy from gossip.wire.serf import UserEvent
lazy from gossip.wire.stream import StreamCodec

__all__ = ["Handlers"]


class Handlers:
    """The handlers of all members, for one rollout. Each of its events names at most one member.

    Attributes:
        runs: the run of each member that has had its event.
        keys: those of each unhealthy member. It has one failing check for each.
        reports: how many the agent has asked for.
    """

    def __init__(self, codec: StreamCodec) -> None:
        self.runs: dict[str, Run] = {}
        self.keys: dict[str, list[str]] = {}
        self.reports = 0
        self._codec = codec
        self._receivers: dict[tuple[bytes | None, int | None], str] = {}  # by series and number
        self._started_at = time.monotonic()

    def receive(self, received: UserEvent) -> None:
        """Run an event at the member that it names, unless it is a copy."""
        if (received.run, received.seq) in self._receivers:
            return
        event = fired_event(received)
        member = event.node_filter.strip("^$").replace("\\", "")
        self._receivers[received.run, received.seq] = member
        self.runs[member] = Run(
            event.name,
            event.id,
            age=rank_of(event)[0],
            at=time.time(),
            state=ReceiptState.HANDLED,
            exit=0,
            rollout=event.rollout.id if event.rollout else "",
            payload=b64encode(event.payload).decode(),
            size=len(event.payload),
            node_filter=event.node_filter,
            is_named=True,
        )

    def receipt(self, member: str, question: ReceiptQuestion) -> ReceiptAnswer:
        """Return a member's answer."""
        receiver = self._receivers.get(question.subject[:2])
        if receiver is None:
            receipt = Receipt(ReceiptState.PENDING)
        elif receiver == member:
            receipt = self.runs[member].receipt
        else:
            receipt = Receipt(ReceiptState.FILTERED)
        return ReceiptAnswer(member, question.subject, receipt)

    async def serve_reports(
        self, ping: Ping, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        """Accept the channel that a ping asks for. Raise `EOFError` or `OSError` when it ends."""
        session = ping.channel + os.urandom(12)
        channel = Channel(reader, writer, self._codec, session, asyncio.Lock())
        channel.write(AskAnswer(session, 0, AskState.ANSWERED))
        while True:
            request = await channel.read(AskRequest)
            answer = self._answer(ping.node, request)
            channel.write(AskAnswer(session, request.number, AskState.ANSWERED, answer))

    def _answer(self, member: str, request: AskRequest) -> bytes:
        if request.name == AWAITED_CALL:
            return FailureAnswer([]).encode()
        question = from_data(Question, json.loads(request.payload))
        return json.dumps(to_data(self._report(member, question))).encode()

    def _report(self, member: str, question: Question) -> Report:
        self.reports += 1
        run = self.runs.get(member)
        failing = tuple(FailingCheck("web", key=key) for key in self.keys.get(member, ()))
        return Report(
            now=time.time(),
            healthy_for=time.monotonic() - self._started_at,
            has_handler=True,
            wants_latest=True,
            has_service=not question.service,
            last=run,
            asked=run if run and run.id == question.event else None,
            failing_checks=failing if question.wants_checks else None,
        )
