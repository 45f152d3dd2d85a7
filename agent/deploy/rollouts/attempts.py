"""Runs an event again at the members where its handler failed: ``gossip event -retry-failed``.

A member runs an ID only once, so each further *attempt* is an event of its own, for one member. Its ID
derives from the failed run. So a second command, at any agent, fires the same event, which the member
drops, and an attempt that has succeeded has no successor:

    web-2 runs                 Lamport time   ID
    its step of the rollout    19             854d…5b90, that of the rollout     failed
    the first attempt          19             854d…5b90 + a hash of "web-2"      failed
    the second attempt         19             that ID + the hash again           handled

An attempt keeps the Lamport time of the failed run, as the copy of `agent.delivery.retries` does, and
its ID is only slightly higher. So a `latest` handler takes it for newer than the failed run, but for
older than every event that was fired since. An attempt cannot undo a rollback, however late it arrives.
"""

import asyncio
from base64 import b64encode
from dataclasses import replace
from uuid import UUID
lazy from collections.abc import Mapping, Sequence

from agent.delivery.parts import filter_for, part_id
from agent.deploy.rollouts.steps import UsedIdError
from gossip.consul_events import TagSelector
from gossip.errors import GossipError
from gossip.handlers.ids import part_ids
from gossip.retained.table import checksum_of
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Question, Report
lazy from agent.events.sending import EventSender
lazy from gossip.aio import Cluster
lazy from gossip.consul_events import FiredEvent
lazy from gossip.wire.report import Run

__all__ = ["Attempts", "NoAnswerError"]

MAX_ATTEMPTS = 100
"""Failed attempts of one member that are followed. A later one is found only as its last run."""
_STEP_RANGE = 1 << 48
"""An attempt's ID is at most this much higher. No random ID falls into so small a gap."""


class NoAnswerError(GossipError):
    """A member gave no report, so it is unknown whether it has failed."""


class Attempts:
    """The attempts at one `event`, whose ID is that of a rollout if `is_rollout`."""

    def __init__(
        self, cluster: Cluster, sender: EventSender, event: FiredEvent, *, is_rollout: bool
    ) -> None:
        self._cluster = cluster
        self._sender = sender
        self._event = event
        self._is_rollout = is_rollout
        self._payload = b64encode(event.payload).decode()

    async def find(self, members: Sequence[str]) -> tuple[dict[str, Run], dict[str, str]]:
        """Return the newest attempt of each member that has had the event.

        Also return the members that did not answer, each with the ID of its first event.
        Raise `UsedIdError` if the ID belongs to another payload.
        """
        runs: dict[str, Run] = {}
        unheard: dict[str, str] = {}

        async def ask(member: str) -> None:
            first = await self._first_id(member)
            try:
                if run := await self._newest(member, first):
                    runs[member] = run
            except NoAnswerError:
                unheard[member] = first

        await asyncio.gather(*map(ask, members))
        return runs, unheard

    async def _first_id(self, member: str) -> str:
        """Return the ID under which the event was sent to a member. A selection may have parts."""
        if self._is_rollout:
            return part_id(self._event.id, member)
        if listed := self._cluster.member(member):
            for part in self._sender.logged_parts(self._event):
                if not await self._sender.excluded(part.event, [listed]):
                    return part.event.id
        return self._event.id

    async def _newest(self, member: str, first: str) -> Run | None:
        report = await self._ask(member, first)
        run = report.asked or self._under_another_id(report.last)
        if run is None:
            return None
        self._check_payload(run)
        last = report.last
        is_repeated = last and last.rank > run.rank and last.payload == self._payload
        if last and is_repeated and run.state is not ReceiptState.HANDLED:
            run = last  # an attempt, or a repair by hand
        for _ in range(MAX_ATTEMPTS):
            if run.state is not ReceiptState.FAILED:
                break
            following = (await self._ask(member, _id_after(run, member))).asked
            if following is None:
                break
            run = following
        return run

    def _under_another_id(self, last: Run | None) -> Run | None:
        """Find the event in a member that ran it as the retained one, or as a part that we lack."""
        ident = self._event.id
        return last if last and last.rank[1] in {ident, *part_ids(ident)} else None

    def _check_payload(self, run: Run) -> None:
        is_same = run.payload in {None, self._payload} and run.size == len(self._event.payload)
        if not (is_same or run.is_unknown):
            raise UsedIdError("the pool got another payload under this ID")

    async def fire(self, failed: Mapping[str, str]) -> dict[str, str]:
        """Fire the attempts that follow some members' runs, given by ID. Return the IDs to follow now.

        Raise `NoAnswerError` before anything is fired.
        """
        reports = await asyncio.gather(*(self._ask(name, failed[name]) for name in failed))
        following = dict(failed)
        for member, report in zip(failed, reports, strict=True):
            if report.asked and report.asked.state is ReceiptState.FAILED:
                event = self._after(report.asked, member, has_service=report.has_service)
                await self._sender.fire_once(event, large=True, first_ltime=report.asked.age)
                following[member] = event.id
        return following

    def _after(self, run: Run, member: str, *, has_service: bool) -> FiredEvent:
        """Return the next attempt. It keeps the conditions on tags, since the member may have others now."""
        event = replace(self._event, id=_id_after(run, member), node_filter=filter_for([member]))
        if not has_service:  # the failed handler may have removed it
            event = replace(event, service_filter="", tag_filter="")
        if run.selector and (run.selector.where or run.selector.member_tag):
            tags = TagSelector(run.selector.where, run.selector.member_tag, is_narrowed=True)
            event = replace(event, tag_selector=tags)
        return event

    async def _ask(self, member: str, ident: str) -> Report:
        event = self._event
        question = Question(
            event.name, ident, event.service_filter, event.tag_filter, wants_log=True
        )
        report = await self._cluster.internals.reports.ask(member, question)
        if not isinstance(report, Report):
            raise NoAnswerError(
                f"the handler of {member} cannot be repeated, because {report.value}"
            )
        return report


def _id_after(run: Run, member: str) -> str:
    """Return the ID of the attempt that follows a run. Every release must derive the same one."""
    try:
        return str(UUID(int=UUID(run.rank[1]).int + 1 + checksum_of(member) % _STEP_RANGE))
    except ValueError:
        raise UsedIdError(f"no ID follows that of the failed run at {member}") from None
