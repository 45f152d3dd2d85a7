"""Judges the record of a run of rollouts."""

import signal
from base64 import b64decode
from collections import Counter
lazy from collections.abc import Iterable, Iterator

from tests.agent.restarts.rollouts.record import Kind
lazy from tests.agent.restarts.history import Run
lazy from tests.agent.restarts.rollouts.record import Command, Record, Round, Survey

__all__ = ["judge", "met"]

INCOMPLETE = 2
KILLED = -signal.SIGKILL


def judge(record: Record, kinds: Iterable[Kind]) -> list[str]:
    """Describe each violation, as ``RULE: details``. Each of `kinds` must have met a rollout."""
    wrong = list(_once(record))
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
    runs = {run.member: run for run in record.runs_of(command.version)}
    for member in record.selected:
        run = runs.get(member)
        if run is None:
            yield f"success: {command} exited with 0, but {member} never ran it"
        elif _is_out(record, run, command.end):
            yield f"success: {command} exited with 0 while {member} was unfinished, failed or down"


def _statuses(record: Record, one: Round) -> Iterator[str]:
    """A command that always gave up would break no other rule."""
    ended = [command for command in one.commands if command.status not in {None, KILLED}]
    has_failure = any(run.status for command in ended for run in record.runs_of(command.version))
    for command in ended:
        if command.status != 0 and not (has_failure and command.status == INCOMPLETE):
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
    in_turn = {stop.kind for run in runs for stop in record.stops_in(run)}
    has_failure = any(run.status for run in runs)
    is_resumed = (
        first.status == KILLED
        and last.agent != first.agent
        and any(run.start < first.end < run.end for run in runs)
    )
    return {
        Kind.DURING: "stop" in in_turn,
        Kind.REBOOT: "reboot" in in_turn,
        Kind.BAD_UPGRADE: "reboot" in in_turn and has_failure,
        Kind.KILLED: is_resumed,
    }[one.kind]


def _evidence(record: Record, kinds: Iterable[Kind]) -> Iterator[str]:
    for kind in kinds:
        if not any(met(record, one) for one in record.rounds if one.kind is kind):
            yield f"evidence: no round of the kind {kind} met a rollout"
    if not record.runs:
        yield "evidence: no handler ran"
    if unasked := sum(one.survey is None for one in record.rounds):
        yield f"evidence: {unasked} rounds ended without receipts"
