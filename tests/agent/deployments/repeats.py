"""The model of doing something again: a repeated job, ``-retry-failed`` and a rollback. Pure."""

from itertools import pairwise
lazy from collections.abc import Iterator

from tests.agent.deployments.verdict import may_be_lost
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Command, Deployment, History, Run
lazy from tests.agent.deployments.retention import Retention

__all__ = ["judge_repeats", "may_run_again"]


def judge_repeats(history: History, retention: Retention, event: Deployment) -> Iterator[str]:
    """Yield the violations of a deployment's commands."""
    commands = history.commands_of(event)
    for before, command in pairwise(commands):
        if command.retries_failed:
            yield from _reckless_retry(history, command)
        elif command.is_unchanged and event.flags.batch:
            yield from _past_the_stop(history, before, command)
        elif command.is_unchanged and command.status == 0:
            yield from _stale_success(history, command)
    first = commands[0]
    if first.status == 0 and not first.is_retained and _is_rollback(history, retention, first):
        yield f"D20 {event} returns to a version that was retained, but is not retained"


def may_run_again(history: History, first: Run, second: Run) -> bool:
    """Whether ``-retry-failed`` was given in between, and the first run's success is not on record."""
    retries = (one for one in history.commands_of(first.deployment) if one.retries_failed)
    is_wanted = any(
        first.ended_at < one.ended_at and one.began_at < second.began_at for one in retries
    )
    return is_wanted and (not first.has_succeeded or may_be_lost(history, first))


def _reckless_retry(history: History, command: Command) -> Iterator[str]:
    """Only the command's own ``-max-failures`` lets it go past a handler that has failed again."""
    flags = command.flags
    if not flags.batch:
        return
    runs = history.runs_of(command.deployment)
    failed = {run.machine.name for run in runs if run.ended_at < command.began_at}
    own = (run for run in runs if command.began_at < run.began_at <= command.ended_at)
    attempts = [run for run in own if run.machine.name in failed]
    # A member of the same batch may get its attempt after the others have failed.
    turns = [(run.machine.name, run.began_at, flags.batch - 1) for run in attempts]
    turns += ((name, at, 0) for name, at in command.sent_at.items())
    for name, at, peers in turns:
        again = [
            run.machine.name for run in attempts if run.ended_at < at and not run.has_succeeded
        ]
        if len(again) > flags.max_failures + peers:
            yield f"D19 {command.deployment} went on to {name}, but {' '.join(again)} failed again"


def _past_the_stop(history: History, before: Command, command: Command) -> Iterator[str]:
    """Without a gate, nothing that has stopped a rollout in a steady fleet mends itself.

    `turns` counts the failed runs. This also covers the members that were dead before their turns.
    """
    rollout = command.deployment
    start = history.horizon(before.began_at) - history.verdict_time
    changes = (one for name in history.states for one in history.states[name] if one.since > start)
    others = (one for one in history.runs if one.ended_at > start and one.deployment is not rollout)
    is_steady = not any(one.since <= command.ended_at for one in changes)
    is_steady &= not any(one.began_at <= command.ended_at for one in others)
    is_steady &= not (history.is_cut(command.ended_at) or history.paused(start, command.ended_at))
    has_stopped = before.status == 2 and not (rollout.flags.healthy or before.retries_failed)
    if is_steady and has_stopped and command.sent_at:
        yield f"D18 the repeated {rollout} went on to {' '.join(command.sent_at)}"


def _stale_success(history: History, command: Command) -> Iterator[str]:
    event = command.deployment
    if history.is_cut(command.ended_at):
        return
    for machine in history.steady(history.horizon(command.began_at), command.ended_at):
        runs = [run for run in history.runs_on(machine) if run.began_at <= command.ended_at]
        has_run_it = any(run.deployment is event and run.has_succeeded for run in runs)
        is_witness = machine.status is Status.UP and machine.handler == "latest" and has_run_it
        if not is_witness or any(may_be_lost(history, run) for run in runs):
            continue
        last = runs[-1]
        if last.version != event.flags.version and last.ended_at < command.began_at:
            yield f"D20 the repeated {event} exited with 0, but {machine.name} has {last.version}"


def _is_rollback(history: History, retention: Retention, command: Command) -> bool:
    """Whether the command's own agent has retained its version, and then another that still is.

    The model does not track what an agent has heard of the events that others retained.
    """
    flags = command.flags
    changes = [one for one in retention.changes if one.deployment.flags.to == flags.to]
    if any(one.forgets for one in changes) or history.is_cut(command.ended_at):
        return False
    others = (one for one in history.commands if one is not command and one.flags.to == flags.to)
    earlier = [one for one in others if one.began_at < command.ended_at][-2:]
    if (
        len(earlier) < 2
        or len(history.during(command.agent, earlier[0].began_at, command.ended_at)) > 1
    ):
        return False
    good, bad = earlier
    are_known = all(one.is_retained and one.agent == command.agent for one in earlier)
    is_in_order = good.ended_at < bad.began_at and bad.ended_at < command.began_at
    return are_known and is_in_order and good.flags.version == flags.version != bad.flags.version
