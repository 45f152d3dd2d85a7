"""Asks the members which event of a name they ran last, and has each of them judged.

A member that has left cannot answer. It counts against the result only if it is overdue, or if its
newest event may have stopped it, because machines also leave for good, and stay listed for a day.
"""

from __future__ import annotations

import asyncio
import time
from base64 import b64decode
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from agent.events.absence import AWAY, known_members, left_within, status_of
from agent.events.aside import SET_ASIDE
from agent.events.deployments import dissenters
from agent.events.known_events import KnownEvents
from agent.events.selectors import Selector
from agent.events.undone import undone_run
from agent.events.verdict import MISSING, NEVER_RAN, NO_HANDLER, DesiredState, ObservedState, judge
from gossip.api.reports import MAX_ASKED, NoReport
from gossip.events import MemberStatus
from gossip.swim.evidence import State
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Question, Report, RolloutOptions

if TYPE_CHECKING:
    from collections.abc import Collection

    from agent.events.deployments import Deployment, Standing
    from agent.events.observer import Observer
    from agent.events.rollouts.records import RolloutRecords
    from agent.events.verdict import Verdict
    from gossip.aio import Cluster
    from gossip.api.reports import Reply
    from gossip.events import Member
    from gossip.wire.report import Rollout, Run
    from gossip.wire.retained import EventSelector

__all__ = ["LastRun", "LastRuns", "Survey"]

SPREAD = 1.0
"""Seconds by which a member may have begun an event before those that answer."""
CHECK_WAIT = 5.0
CHECK_PAUSE = 0.5
"""Seconds for which the result of a check is awaited, and between the questions about it."""
MAX_SHOWN = 48
"""Bytes of a payload in the text of a problem."""
LEFT_IN_ROLLOUT = "it left after its turn in the rollout"
DISSENTS = "other members under the same selector have another payload"
UNDONE = "a successful deployment was replaced by one that was made before it"
OUTRANKED = "its event was made after the retained one, which outranks it; deploy again"
_UNKNOWN_GATE = RolloutOptions(size=1, healthy=0.001)
"""A command of 0.5.0 may have stopped at its gate, so the checks must at least pass now."""
_WITHOUT_FAULT = {ReceiptState.HANDLED, NEVER_RAN, NO_HANDLER}
"""In these states, a member is wrong only because of what it has not run."""


class LastRun(NamedTuple):
    """The verdict on one member, with its run if it has had one, and otherwise perhaps a remark.

    Attributes:
        is_behind: it has neither the retained event that selects it, nor a newer one that does.
        is_ahead: it has a newer payload than a new machine like it would get.
        is_unselected: no known event selects it now, so its run shows no deployment.
        is_undone: its run has replaced a successful one whose event was made later.
    """

    verdict: Verdict
    run: Run | None = None
    remark: str = ""
    is_behind: bool = False
    is_ahead: bool = False
    is_unselected: bool = False
    is_undone: bool = False


class LastRuns(NamedTuple):
    """The state of each member, and the rollout that stopped among them, if one did.

    `aside` has the reason of each member that has set retained events aside, selected or not.
    """

    members: dict[str, LastRun]
    unfinished: Rollout | None
    aside: dict[str, str]

    @property
    def reason(self) -> str:
        """Why the members cannot be said to have what they should, or an empty string."""
        if any(last.is_undone for last in self.members.values()):
            return UNDONE
        return self._fault or (SET_ASIDE if self.aside else "")

    @property
    def _fault(self) -> str:
        wrong = [last for last in self.members.values() if not last.verdict.is_right]
        events = {last.run.rank[1] for last in self.members.values() if last.run}
        if any(last.verdict.state not in _WITHOUT_FAULT for last in wrong):
            return "some members have failed, or cannot confirm what they ran"
        if any(last.is_behind for last in wrong):
            return "some members are behind the retained event"
        if not events:
            return "no member has run this event" if self.members else "no member is selected"
        if not wrong:
            has_evidence = any(one.run and not one.is_unselected for one in self.members.values())
            return "" if has_evidence else "the members ran only events that no longer select them"
        if len(events) > 1 and any(last.run for last in wrong):
            return "the members last ran different events"
        if self.unfinished:
            return "the last rollout has not reached every member"
        return "some members have not run the newest event that selects them"


class Survey:
    """One round of questions about the events called `Question.name`."""

    def __init__(
        self, cluster: Cluster, records: RolloutRecords, observer: Observer, question: Question
    ) -> None:
        self._cluster = cluster
        self._records = records
        self._observer = observer
        self._question = question
        self._answers: dict[str, Reply] = {}
        self._reports: dict[str, Report] = {}
        self._dissenters: set[str] = set()
        self._targets: set[Deployment] = set()
        self._replaced: set[Deployment] = set()  # at all of their members that have handlers

    async def run(self, conditions: EventSelector) -> LastRuns:
        """Ask the members that meet some valid conditions, and judge them."""
        selector = Selector.of_stored(conditions)
        selected, reports = await self._ask(selector)
        self._reports = reports
        known = KnownEvents(self._cluster, self._records, self._question.name, selected, reports)
        standings = await known.standings()
        await asyncio.gather(*map(self._allow_for_order, standings.values()))
        self._dissenters = dissenters(standings.values(), conditions)
        for standing in standings.values():
            if not standing.takes_no_part and self._has_handlers(standing.member):
                self._targets.update(standing.targets)
                self._replaced.update(standing.selecting)
        self._replaced -= self._targets
        judged = await asyncio.gather(*map(self._judge, standings.values()))
        members = dict(zip(standings, judged, strict=True))
        stopped = [one for one in known.deployments if one.is_unfinished and one in self._targets]
        members |= self._unlisted(stopped, selector)
        aside = {name: report.set_aside for name, report in reports.items() if report.set_aside}
        return LastRuns(members, stopped[0].rollout if stopped else None, aside)

    async def _ask(self, selector: Selector) -> tuple[list[Member], dict[str, Report]]:
        """Return the selected members, and the reports of them and of some others.

        Only those others may know of an event that all the selected members have missed.
        """
        cluster = self._cluster
        selected = []
        asked = [cluster.config.name]
        others = []
        for member in known_members(cluster):
            gives_report = cluster.gives_receipts(member.name)
            if selector.selects(member.name, member.tags):
                selected.append(member)
                if gives_report:
                    asked.append(member.name)
            elif gives_report and member.status is MemberStatus.ALIVE:
                others.append(member.name)
        self._answers = await cluster.internals.reports.inquire_all(
            asked + others[:MAX_ASKED], self._question
        )
        reports = {name: one for name, (one, _) in self._answers.items() if isinstance(one, Report)}
        if self._question.service:
            lacking = {
                name for name, report in reports.items() if self._is_without_service(name, report)
            }
            selected = [member for member in selected if member.name not in lacking]
        return selected, reports

    def _is_without_service(self, name: str, report: Report) -> bool:
        """A member that was chosen for the service still counts if its run may have removed that."""
        run = report.last
        if report.has_service:
            return False
        if run is None or run.selector is None or run.selector.service != self._question.service:
            return True
        is_unconfirmed = self._records.is_unconfirmed(run.name, run.rollout, name)
        return run.state is ReceiptState.HANDLED and not is_unconfirmed

    def _has_handlers(self, member: Member) -> bool:
        """Whether a member may have handlers that report, unlike a running Serf or Consul."""
        return member.name in self._answers or member.status is not MemberStatus.ALIVE

    async def _allow_for_order(self, standing: Standing) -> None:
        """Without `latest`, events run as they arrive, so the newest may have run before the last."""
        if standing.report is None or standing.report.wants_latest or standing.last is None:
            return
        name = standing.member.name
        while missed := standing.missed():
            question = Question(self._question.name, missed.event_id(name))
            report = await self._cluster.internals.reports.ask(name, question)
            run = report.asked if isinstance(report, Report) else None
            if run is None or run.state is not ReceiptState.HANDLED:
                return
            standing.selecting.remove(missed)

    async def _judge(self, standing: Standing) -> LastRun:
        member = standing.member
        report = standing.report
        if report is None:
            return self._judge_without_report(standing)
        run = report.last and _confirmed(report.last, standing)
        if run is None and not report.has_handler:
            return self._judge_without_handler(standing)
        wanted = standing.missed() or standing.lacked()
        undone = undone_run(report, self._reports, self._alive_for)
        mismatch = ""
        if undone is not None:
            mismatch = f"it has replaced {undone.rank[1]}, which was made later; deploy again"
        elif wanted is not None and self._has_passed(report, wanted):
            mismatch = OUTRANKED
        elif wanted is not None:
            mismatch = _mismatch(wanted, standing)
        elif report.is_behind:  # it may know a retained event that this agent does not
            mismatch = "a handler has yet to finish the retained event"
        elif member.name in self._dissenters:
            mismatch = DISSENTS
        observed, healthy = await self._sight(standing, run.state if run else NEVER_RAN)
        verdict = judge(observed, DesiredState(healthy=healthy, mismatch=mismatch))
        is_behind = report.is_behind or (_is_behind(standing) and mismatch != OUTRANKED)
        return LastRun(
            verdict,
            run,
            is_behind=is_behind,
            is_ahead=_is_ahead(standing),
            is_unselected=not standing.selecting,
            is_undone=undone is not None,
        )

    def _has_passed(self, report: Report, wanted: Deployment) -> bool:
        """Whether a retained event was lifted above a later one, at which the member stays."""
        run = report.last
        if run is None or report.is_behind or not report.wants_latest:
            return False
        return any(
            event.id == wanted.version.id
            and event.rank > run.rank
            and event.fired_at < run.fired_at
            for event in self._cluster.internals.keeper.table.events(run.name)
        )

    def _alive_for(self, name: str) -> float:
        change = self._cluster.last_changes().get(name)
        return time.monotonic() - change.at if change and change.after is State.ALIVE else 0.0

    async def _sight(self, standing: Standing, state: str) -> tuple[ObservedState, float]:
        """Return the observed state of a member that has reported, and how long it must have been healthy.

        Its health counts while it runs the payload of a rollout that has not confirmed its turn.
        """
        name = standing.member.name
        receipt = {"State": state}
        for rollout in standing.selecting:
            if standing.last is None or not standing.last.has_payload_of(rollout.version):
                break
            record = rollout.rollout
            if record is None or (record.options and not record.options.healthy):
                continue
            turn = rollout.turns.get(name)
            was_absent = turn is not None and not turn.ltime and rollout.is_unfinished
            if turn is None or not (was_absent or rollout.is_unconfirmed(name)):
                break  # the newest gate does not doubt it
            options = record.options or _UNKNOWN_GATE
            question = Question(
                self._question.name,
                service=options.selector.service,
                tag=options.selector.tag,
                healthy=options.healthy,
                patience=options.patience,
                excuses_maintenance=turn.in_maintenance or record.options is None,
            )
            return await self._ask_for_health(name, receipt, question), options.healthy
        return ObservedState(MemberStatus.ALIVE, receipt), 0.0

    async def _ask_for_health(
        self, name: str, receipt: dict[str, str], question: Question
    ) -> ObservedState:
        """Have a check run if only its last result is lacking, as after a killed command."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + CHECK_WAIT
        while True:
            report, silence = await self._cluster.internals.reports.inquire(name, question)
            observed = self._observer.observe(
                name, MemberStatus.ALIVE, receipt, report, question, silence=silence
            )
            awaits_check = observed.unchecked and observed.healthy_for >= question.healthy
            if not awaits_check or clock() >= deadline:
                return observed
            if question.runs_checks:
                await asyncio.sleep(CHECK_PAUSE)
            question = question._replace(runs_checks=True)

    def _judge_without_handler(self, standing: Standing) -> LastRun:
        """Servers often have no handler, so only a selector that is still in force demands one."""
        desired = DesiredState()
        for one in standing.selecting:
            if one.has_selector and (
                one.is_retained or (one.rollout and one not in self._replaced)
            ):
                desired = DesiredState(needs_handler=True, mismatch=_mismatch(one, standing))
                break
        verdict = judge(
            ObservedState(MemberStatus.ALIVE, {"State": ReceiptState.RECEIVED}), desired
        )
        is_behind = desired.needs_handler and standing.retained is not None
        return LastRun(verdict._replace(state=NO_HANDLER), is_behind=is_behind)

    def _judge_without_report(self, standing: Standing) -> LastRun:
        member = standing.member
        receipt = None if self._has_handlers(member) else {"State": ReceiptState.UNSUPPORTED}
        answer, silence = self._answers.get(member.name, (None, ""))
        observed = self._observer.observe(
            member.name, member.status, receipt, NoReport.SILENT, self._question, silence=silence
        )
        remark = self._why_it_must_return(standing) if member.status in AWAY else ""
        verdict = judge(observed, DesiredState(must_return=bool(remark)))
        is_old = answer is NoReport.UNSUPPORTED
        if verdict.state == MISSING:
            remark = "it was expected back, and is overdue"
        elif verdict.state == ReceiptState.SILENT and is_old:
            remark = "a release before 0.5.0 keeps no outcomes"
        return LastRun(verdict, remark=remark)

    def _why_it_must_return(self, standing: Standing) -> str:
        name = standing.member.name
        for one in standing.selecting:
            if name in one.turns:
                return LEFT_IN_ROLLOUT if one.is_unconfirmed(name) else ""
            if one.was_fired_at(name):
                is_later = left_within(self._cluster, name, one.seconds_ago + SPREAD)
                return "it left after the last event was fired" if is_later else ""
        return ""

    def _unlisted(self, rollouts: Collection[Deployment], selector: Selector) -> dict[str, LastRun]:
        """Judge the members that these rollouts have lost, and this agent knows only by name."""
        verdict = judge(ObservedState(MemberStatus.LEFT, None), DesiredState(must_return=True))
        return {
            name: LastRun(verdict, remark=LEFT_IN_ROLLOUT)
            for rollout in rollouts
            for name in filter(rollout.is_unconfirmed, rollout.turns)
            if not status_of(self._cluster, name) and selector.may_select(name)
        }


def _confirmed(run: Run, standing: Standing) -> Run:
    """Complete a run whose outcome the member has lost. A rollout finishes only after good turns."""
    if not run.is_unknown:
        return run
    name = standing.member.name
    for one in standing.selecting:
        if run.rank[1] == one.version.id:
            turn = one.turns.get(name)
            run = run._replace(payload=one.version.payload, size=len(_decoded(one)))
            if turn and turn.ltime and not one.is_unconfirmed(name):
                return run._replace(state=ReceiptState.HANDLED, stderr="")
    return run


def _is_behind(standing: Standing) -> bool:
    retained = standing.retained
    if retained is None:
        return False
    if standing.last is None or standing.last.is_before(retained.version):
        return True
    return retained in standing.targets and standing.lacked() is not None  # it was retagged


def _is_ahead(standing: Standing) -> bool:
    retained = standing.retained
    last = standing.last
    if retained is None or last is None or _is_behind(standing):
        return False
    return not last.has_payload_of(retained.version)


def _mismatch(wanted: Deployment, standing: Standing) -> str:
    text = " ".join(_decoded(wanted)[:MAX_SHOWN].decode("utf-8", "replace").split())
    if wanted.is_vague and standing.member.name not in wanted.turns:
        return f"{text or wanted.version.id} may have been meant for it; its selectors are unknown"
    if not text or (standing.last and standing.last.has_payload_of(wanted.version)):
        return f"it has missed the event {wanted.version.id}"
    return f"it should have {text}"


def _decoded(deployment: Deployment) -> bytes:
    with suppress(ValueError):  # it comes from another member
        return b64decode(deployment.version.payload or "")
    return b""
