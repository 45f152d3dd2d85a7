"""Judges the record of a run of rollouts."""

from __future__ import annotations

import signal
from base64 import b64decode
from collections import Counter
from itertools import combinations
from typing import TYPE_CHECKING

from simulations.restarts.rollouts.record import Kind

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from simulations.restarts.history import Run
    from simulations.restarts.rollouts.record import Command, Record, Round, Survey

__all__ = ["judge", "met"]

INCOMPLETE = 2
KILLED = -signal.SIGKILL


def judge(record: Record, kinds: Iterable[Kind]) -> list[str]:
    """Describe each violation, as ``RULE: details``. Each of `kinds` must have met a rollout."""
    wrong = [*_once(record), *_order(record)]
    for one in record.rounds:
        for command in {command.version: command for command in one.commands}.values():
            wrong += _batch(record, command)
        for command in one.commands:
            if command.status == 0:
                wrong += _success(record, command)
        wrong += _statuses(record, one)
        if one.survey:
            wrong += _receipts(record, one.survey)
    return [*wrong, *_evidence(record, kinds)]


def _once(record: Record) -> Iterator[str]:
    versions = {command.version for command in record.commands}
    counts = Counter((run.member, " ".join(run.events)) for run in record.runs)
    for (member, version), times in counts.items():
        if member not in record.selected or version not in versions:
            yield f"invented: {member} ran {version}, which nobody fired at it"
        if times > 1:
            yield f"twice: {member} ran {version} {times} times"


def _order(record: Record) -> Iterator[str]:
    """A rollout is newer than all that had run before its first command began.

    Of two that began together either may win, but it must be the same one at each member.
    """
    began = {command.version: command.start for command in reversed(record.commands)}
    runs = [run for run in record.runs if " ".join(run.events) in began]
    first_run = {run.events[0]: run.start for run in reversed(runs)}
    witnesses: dict[tuple[str, str], str] = {}
    for member in record.selected:
        versions = dict.fromkeys(run.events[0] for run in runs if run.member == member)
        for first, second in combinations(versions, 2):
            if first_run[second] < began[first]:
                yield f"back: {member} ran {second} after the newer {first}"
            elif other := witnesses.get((second, first)):
                yield f"back: {member} and {other} ran {first} and {second} in opposite orders"
            else:
                witnesses[first, second] = member


def _is_out(record: Record, run: Run, at: float) -> bool:
    """Whether a run is at work, has failed, or has left its agent stopped."""
    return at < run.end or run.status != 0 or any(at < stop.end for stop in record.stops_in(run))


def _batch(record: Record, command: Command) -> Iterator[str]:
    runs = record.runs_of(command.version)
    for count, newest in enumerate(runs, 1):
        out = {run.member for run in runs[:count] if _is_out(record, run, newest.start)}
        if len(out) > command.batch + command.max_failures:
            yield f"batch: {command} had {sorted(out)} at work, failed or down at once"
            return


def _success(record: Record, command: Command) -> Iterator[str]:
    """Check a status of 0. Only a member that was stopped before its turn may run later."""
    runs = {run.member: run for run in record.runs_of(command.version)}
    joined = max((at for at in record.joins if at < command.end), default=0)
    away = {one.member: one.start for one in record.stops if joined < one.start < command.end}
    for member in record.selected:
        run = runs.get(member)
        if run is None:
            yield f"success: {command} exited with 0, but {member} never ran it"
        elif member in away and away[member] < run.start:
            continue
        elif _is_out(record, run, command.end):
            yield f"success: {command} exited with 0 while {member} was unfinished, failed or down"


def _statuses(record: Record, one: Round) -> Iterator[str]:
    """A command that always gave up would break no other rule."""
    ended = [command for command in one.commands if command.status not in {None, KILLED}]
    has_failure = any(run.status for command in ended for run in record.runs_of(command.version))
    may_stop = has_failure or any(command.status == 0 for command in ended)
    for command in ended:
        if command.status != 0 and not (may_stop and command.status == INCOMPLETE):
            yield f"gave up: {command} exited with {command.status}: {command.output!r}"


def _receipts(record: Record, survey: Survey) -> Iterator[str]:
    truth = dict.fromkeys(record.selected, "none")
    for run in record.runs:
        if run.start < survey.at and run.member in truth:
            truth[run.member] = " ".join(["handled" if run.status == 0 else "failed", *run.events])
    said = {
        member: f"{last['State']} {b64decode(last.get('Payload') or '').decode()}".strip()
        for member, last in survey.members.items()
    }
    states = set(truth.values())
    is_complete = len(states) == 1 and states.pop().startswith("handled")
    if said != truth or survey.status != (0 if is_complete else INCOMPLETE):
        yield f"receipts: {survey.agent} gave status {survey.status} and {said}, for {truth}"


def met(record: Record, one: Round) -> bool:
    """Whether the record shows that a round's disturbance hit its rollout."""
    runs = [run for command in one.commands for run in record.runs_of(command.version)]
    if not runs:
        return False
    first = one.commands[0]
    last = one.commands[-1]
    stops = [stop for stop in record.stops if stop.start < last.end and first.start < stop.end]
    in_turn = {stop.kind for run in runs for stop in record.stops_in(run)}
    has_failure = any(run.status for run in runs)
    is_resumed = (
        first.status == KILLED
        and last.agent != first.agent
        and any(run.start < first.end < run.end for run in runs)
    )
    has_rival = last.version != first.version and last.start < first.end
    return {
        Kind.AWAY: any(stop.start < first.start for stop in stops),
        Kind.BEFORE: any(first.start < stop.start for stop in stops) and not in_turn,
        Kind.DURING: "stop" in in_turn,
        Kind.REBOOT: "reboot" in in_turn,
        Kind.OWN_AGENT: any(stop.member == first.agent for stop in stops),
        Kind.BAD_UPGRADE: "reboot" in in_turn and has_failure,
        Kind.ROLLBACK: has_rival,
        Kind.RACE: has_rival,
        Kind.KILLED: is_resumed,
        Kind.KILLED_REBOOT: is_resumed and "reboot" in in_turn,
        Kind.KILLED_FAILURE: is_resumed and has_failure,
    }[one.kind]


def _evidence(record: Record, kinds: Iterable[Kind]) -> Iterator[str]:
    for kind in kinds:
        if not any(met(record, one) for one in record.rounds if one.kind is kind):
            yield f"evidence: no round of the kind {kind} met a rollout"
    if not record.runs:
        yield "evidence: no handler ran"
    if unasked := sum(one.survey is None for one in record.rounds):
        yield f"evidence: {unasked} rounds ended without receipts"
