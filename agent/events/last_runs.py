"""Asks the members which event of a name they ran last, and judges whether they agree.

A member that has left cannot answer. It counts against the result only if the newest event may have
stopped it, because machines also leave for good, and stay in the member list for a day or more.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from agent.events.absence import AWAY, known_members, left_within, status_of
from agent.events.rollouts.records import MAX_REPORTED, merged
from gossip.api.reports import NoReport
from gossip.api.retained.table import selects
from gossip.consul_events import EVENT_PREFIX, EventError, FiredEvent, fired_event, is_for_us
from gossip.errors import WireError
from gossip.events import MemberStatus
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Question, Report

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from agent.events.rollouts.records import RolloutRecords
    from agent.events.selectors import Selector
    from gossip.aio import Cluster
    from gossip.events import Member
    from gossip.wire.report import Rollout, Run
    from gossip.wire.retained import RetainedEvent

__all__ = ["LastRun", "LastRuns", "survey"]

NEVER_RAN, NO_HANDLER, IS_AWAY = "none", "no handler", "away"
"""The states besides those of a receipt."""
_HARMLESS = {ReceiptState.HANDLED, ReceiptState.UNSUPPORTED, NEVER_RAN, NO_HANDLER, IS_AWAY}
MAX_FILTERS = 16
"""Node filters of the newest logged events that are applied to the members that have left."""
SPREAD = 1.0
"""Seconds by which a member may have begun an event before those that answer."""


class LastRun(NamedTuple):
    """One member's state, with its run if it has had one, and otherwise perhaps a remark."""

    state: str
    run: Run | None = None
    remark: str = ""


class LastRuns(NamedTuple):
    """The state of each member, and the rollout that stopped among them, if one did.

    `behind` names the members that have run neither their retained event nor a newer one.
    """

    members: dict[str, LastRun]
    unfinished: Rollout | None
    behind: frozenset[str] = frozenset()

    @property
    def reason(self) -> str:
        """Why the members cannot be said to have handled one event, or an empty string."""
        states = {last.state for last in self.members.values()}
        events = {last.run.rank[1] for last in self.members.values() if last.run}
        if not states <= _HARMLESS:
            return "some members have failed, or cannot confirm what they ran"
        if self.behind:
            return "some members are behind the retained event"
        if not events:
            return "no member has run this event" if states else "no member is selected"
        if len(events) > 1:
            return "the members last ran different events"
        if self.unfinished and (NEVER_RAN in states or self.unfinished.id not in events):
            return "the last rollout has not reached every member"
        return ""


async def survey(
    cluster: Cluster, records: RolloutRecords, selector: Selector, question: Question
) -> LastRuns:
    """Ask the selected members about the events called `Question.name`."""
    selected = [one for one in known_members(cluster) if selector.selects(one.name, one.tags)]
    asked = (member.name for member in selected if cluster.gives_receipts(member.name))
    answers = await cluster.reports.ask_all([cluster.config.name, *asked], question)
    reports = {name: answer for name, answer in answers.items() if isinstance(answer, Report)}
    if question.service:
        selected = [
            one for one in selected if one.name not in reports or reports[one.name].has_service
        ]
    members = {member.name: _last_run(member, answers.get(member.name)) for member in selected}
    newest = max((last.run.rank for last in members.values() if last.run), default=(0, ""))
    witnesses = [
        report for report in reports.values() if report.last and report.last.rank >= newest
    ]
    logged = _logged_ages(cluster, question.name, newest)
    away = [name for name, last in members.items() if last.state == IS_AWAY]
    for name in _left_after(cluster, away, _ages(witnesses) | logged):
        members[name] = LastRun(ReceiptState.LEFT, remark="it left after the last event was fired")
    behind = await _behind(cluster, question.name, selected, reports)
    for rollout in await _unfinished(cluster, records, reports, newest):
        if _add_turns(cluster, records, selector, rollout, members):
            return LastRuns(members, rollout, behind)
    return LastRuns(members, None, behind)


async def _behind(
    cluster: Cluster, name: str, selected: list[Member], reports: Mapping[str, Report]
) -> frozenset[str]:
    """Ask both sides: only a member knows its services, but it may not know the event yet."""
    behind = {one.name for one in selected if one.name in reports and reports[one.name].is_behind}
    for event in cluster.keeper.table.events(name):
        for member in selected:
            report = reports.get(member.name)
            if report and report.has_handler and not _has_run(report, event):
                if selects(event, member, ()):
                    behind.add(member.name)
                await asyncio.sleep(0)
    return frozenset(behind)


def _has_run(report: Report, event: RetainedEvent) -> bool:
    last = report.last
    return last is not None and (last.rank >= event.rank or last.rollout == event.id)


def _last_run(member: Member, report: Report | NoReport | None) -> LastRun:
    if isinstance(report, Report):
        state = NEVER_RAN if report.has_handler else NO_HANDLER
        return LastRun(report.last.state if report.last else state, report.last)
    if member.status in AWAY:
        return LastRun(IS_AWAY)
    if member.status is MemberStatus.FAILED:
        return LastRun(ReceiptState.DOWN)
    if report is None:
        return LastRun(ReceiptState.UNSUPPORTED)
    if report is NoReport.UNSUPPORTED:
        return LastRun(ReceiptState.SILENT, remark="a release before 0.5.0 keeps no outcomes")
    return LastRun(ReceiptState.SILENT)


def _ages(witnesses: Iterable[Report]) -> dict[str, float]:
    """Return the age in seconds of the witnesses' last single events, by node filter."""
    ages: dict[str, float] = {}
    for report in witnesses:
        if (run := report.last) and not run.rollout:
            ages[run.node_filter] = max(ages.get(run.node_filter, 0.0), report.now - run.at)
    return ages


def _logged_ages(cluster: Cluster, name: str, rank: tuple[int, str]) -> dict[str, float]:
    """Return the same for the log's events above a rank. All that ran those may have stopped."""
    ages: dict[str, float] = {}
    for logged in cluster.feed.events():
        if logged.name in {name, EVENT_PREFIX + name} and logged.ltime > rank[0] and logged.run:
            with suppress(WireError):
                event = fired_event(logged)
                if not event.rollout and event.node_filter not in ages:
                    ages[event.node_filter] = cluster.age_of(logged.run, logged.seq or 0)
            if len(ages) == MAX_FILTERS:
                break
    return ages


def _left_after(cluster: Cluster, away: list[str], ages: Mapping[str, float]) -> set[str]:
    """Return the members that left after one of these events selected them."""
    names = set()
    for node_filter, age in ages.items():
        event = FiredEvent("", "", node_filter=node_filter)
        later = (name for name in away if left_within(cluster, name, age + SPREAD))
        with suppress(EventError):
            names |= {name for name in later if is_for_us(event, name)}
    return names


async def _unfinished(
    cluster: Cluster, records: RolloutRecords, reports: Mapping[str, Report], rank: tuple[int, str]
) -> list[Rollout]:
    """Return the unfinished rollouts from a rank on, newest first, and complete their records."""
    rollouts: dict[str, Rollout] = {}
    best_informed: dict[str, str] = {}
    for name, report in reports.items():
        for news in report.rollouts:
            rollouts[news.id] = merged(rollouts.get(news.id, news), news)
            if news.last_turn == rollouts[news.id].last_turn:
                best_informed[news.id] = name
    if not rank[0]:  # no run is known, so only the last rollout says anything
        rank = max((rollout.rank for rollout in rollouts.values()), default=rank)
    found = [one for one in rollouts.values() if one.rank >= rank and not one.is_finished]
    found = sorted(found, key=lambda rollout: rollout.rank, reverse=True)[:MAX_REPORTED]
    for rollout in found:
        question = Question(rollout.name, rollout=rollout.id)
        whole = await cluster.reports.ask(best_informed[rollout.id], question)
        if isinstance(whole, Report) and whole.rollouts:
            records.merge(whole.rollouts[0])
    return found


def _add_turns(
    cluster: Cluster,
    records: RolloutRecords,
    selector: Selector,
    rollout: Rollout,
    members: dict[str, LastRun],
) -> bool:
    """Mark the members that a rollout lost. Return whether it concerns any of the selected ones."""
    turns = records.turns(rollout.name, rollout.id)
    unconfirmed = [name for name in turns if records.is_unconfirmed(rollout.name, rollout.id, name)]
    # This agent may never have listed such a member, and then knows only its name.
    lost = [
        name for name in unconfirmed if not status_of(cluster, name) and selector.may_select(name)
    ]
    lost += [name for name in unconfirmed if members.get(name) == LastRun(IS_AWAY)]
    for name in lost:
        members[name] = LastRun(ReceiptState.LEFT, remark="it left after its turn in the rollout")
    return not members.keys().isdisjoint(turns)
