"""Judges a history. Pure. Each violation begins with the number of its rule in tests/RULES.md."""

from itertools import combinations, pairwise
from math import inf
from typing import Any
lazy from collections.abc import Iterator, Mapping

from tests.agent.deployments.history import NEWS_TIME, Health
from tests.agent.deployments.losses import may_have_vanished
from tests.agent.deployments.repeats import judge_repeats, may_run_again
from tests.agent.deployments.turns import judge_rollout
from tests.agent.deployments.verdict import may_be_lost
from tests.agent.deployments.versions import BROKEN, GONE, SICK, crashes_after, suffix_of
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.expected import Expectation
lazy from tests.agent.deployments.history import Command, Deployment, History, Machine, Run
lazy from tests.agent.deployments.retention import Retention
lazy from tests.agent.deployments.verdict import Verdict

__all__ = ["judge_calm", "judge_receipts"]

CURE_TIME = 4.5
"""Seconds in which a check that a rollout watches shows that its application has recovered."""


def judge_receipts(
    answer: Mapping[str, Any], truth: Verdict | Expectation, command: str
) -> Iterator[str]:
    """Compare a response of ``/v1/event/receipts`` with the truth."""
    if answer["Complete"] and truth.problem:
        yield f"D1 {command} exits with 0, but {truth.problem}"
    if truth.is_correct and not answer["Complete"]:
        yield f"D1 {command} rejects a correct fleet: {answer['Reason']}"
    for name, reason in truth.wrong.items():
        if answer["Members"].get(name, {}).get("Right", True):
            yield f"D4 {command} does not name {name}, which {reason}"


def judge_calm(history: History, retention: Retention) -> Iterator[str]:
    """Judge all commands and runs so far. The fleet must be calm."""
    for command in history.commands:
        if command.status == 0:
            yield from _false_success(history, command)
        yield from _needless_failure(history, command)
    for run in history.runs:
        yield from _unwanted(history, retention, run)
    for first, second in combinations(history.runs, 2):
        yield from _out_of_order(history, first, second)
    for deployment in history.deployments:
        yield from _misdated(history, deployment)
        yield from judge_repeats(history, retention, deployment)
        if deployment.flags.batch:
            yield from _spread(history, deployment)
            yield from judge_rollout(
                history, deployment, is_listed=deployment in retention.retained
            )
    for event in retention.retained:
        yield from _not_caught_up(history, event)


# Exit statuses


def _false_success(history: History, command: Command) -> Iterator[str]:
    event = command.deployment
    claim = f"D1 the command for {event} exited with 0 at {command.ended_at:.1f}"
    # A rollout also answers for the machines that join while it runs.
    start = history.horizon(command.ended_at if event.flags.batch else event.began_at)
    for machine in history.steady(start, command.ended_at):
        is_excused = machine.status is Status.LEFT or machine.is_retired
        is_excused |= history.may_be_forgotten(machine, command.ended_at)
        is_excused |= _lost_disk_after_step(history, command, machine)
        if is_excused or not machine.matches(event.flags.to):
            continue
        runs = [run for run in history.runs_on(machine) if run.began_at <= command.ended_at]
        if machine.handler != "none" and not any(_settles(run, command) for run in runs):
            yield f"{claim}, but {machine.name} had not handled it"


def _lost_disk_after_step(history: History, command: Command, machine: Machine) -> bool:
    """Whether a machine was rebuilt during a rollout's command, after its handler had succeeded.

    The command keeps the first outcome that it sees. That is a stated limit of rollouts.
    """
    rollout = command.deployment
    if not (rollout.flags.batch and command.began_at <= machine.born_at <= command.ended_at):
        return False
    runs = (run for run in history.runs_of(rollout) if run.machine.name == machine.name)
    return any(run.has_succeeded and run.ended_at <= machine.born_at for run in runs)


def _settles(run: Run, command: Command) -> bool:
    """Whether a run leaves a command nothing to wait for: it has succeeded, or is a newer one."""
    if run.deployment is command.deployment:
        return run.has_succeeded and run.ended_at <= command.ended_at
    return run.deployment.rank > command.deployment.rank


def _needless_failure(history: History, command: Command) -> Iterator[str]:
    """A command that always gave up would break no other rule."""
    event = command.deployment
    if command.status is None or not _is_undisturbed(history, command):
        return
    machines = history.steady(command.began_at, command.ended_at)
    selected = [one for one in machines if one.matches(event.flags.to) and not one.is_retired]
    running = [one for one in selected if one.status is Status.UP]
    if not running or any(one.handler == "none" for one in running):
        return
    absent = [one for one in selected if one not in running]
    reached = {run.machine.name for run in history.runs_of(event)}
    earlier = [one for one in history.commands_of(event) if one.began_at < command.began_at]
    must_retain = event.flags.retain and (event.flags.batch or not command.retries_failed)
    if command.status and not absent:
        yield f"D1 the command for {event} exited with {command.status} for no reason"
    elif earlier and any(
        one.since > history.horizon(event.began_at) - history.verdict_time for one in absent
    ):
        return  # the rollout may have lost it
    elif must_retain and len(absent) <= event.flags.max_failures and not command.is_retained:
        yield f"D4 {event} is not retained, although every running member has handled it"
    elif len(absent) == 1 and not command.is_unchanged and any(one.status == 2 for one in earlier):
        for name in sorted({one.name for one in running} - reached):
            yield f"D4 the resumed {event} has not gone past {absent[0].name} to {name}"


def _may_fail_gate(history: History, command: Command) -> bool:
    flags = command.deployment.flags
    if not flags.healthy:
        return False
    if suffix_of(flags.version) not in {"", GONE}:
        return True
    for run in history.runs_of(command.deployment):
        if may_have_vanished(history, run):
            return True
        # A good version cures what the one before it has left, but nothing can cure a removed check.
        start = run.began_at if flags.version.endswith(GONE) else run.ended_at + CURE_TIME
        has_outage = history.outage_ends.get(run.machine.name, 0.0) > run.began_at
        if history.replaces_loop(run) and not (has_outage or flags.version.endswith(GONE)):
            continue  # the application works, so a check that recalls old crashes is no excuse
        if Health.CRITICAL in history.healths(run.machine.name, start, command.ended_at):
            return True
    return False


def _is_undisturbed(history: History, command: Command) -> bool:
    """Whether a command had a steady fleet to itself, and nothing spoke against its deployment."""
    event = command.deployment
    start = history.horizon(command.began_at)
    end = command.ended_at
    if command is not history.commands_of(event)[0] and not _may_resume(history, command):
        return False

    def is_news(state: Machine) -> bool:
        delay = history.verdict_time if state.status is Status.DEAD else 0.0
        return start - delay < state.since <= end

    commands = [one for one in history.commands if one.ended_at > start and one.began_at <= end]
    runs = [run for run in history.runs if run.ended_at > start and run.began_at <= end]
    return (
        commands == [command]
        and not _may_fail_gate(history, command)
        and all(run.deployment is event and run.has_succeeded for run in runs)
        and not any(is_news(one) for states in history.states.values() for one in states)
        and not history.is_cut(end)
        and not _meets_pause(history, command, start)
    )


def _meets_pause(history: History, command: Command, start: float) -> bool:
    """Whether the command's agent, or a member that it selects, was paused between `start` and its end."""
    selector = command.deployment.flags.to
    for name in history.paused(start, command.ended_at):
        states = history.during(name, start, command.ended_at)
        if name == command.agent or any(one.matches(selector) for one in states):
            return True
    return False


def _may_resume(history: History, command: Command) -> bool:
    """Whether a rollout is still the last deployment, and only retired members have had trouble.

    ``-retry-failed`` must also mend a failed or interrupted run, and that of a single event too.
    """
    rollout = command.deployment
    others = (one for one in history.commands if one.deployment is not rollout)
    start = history.horizon(rollout.began_at)
    if any(one.ended_at > start and one.began_at < command.ended_at for one in others):
        return False
    for name in rollout.addressed if rollout.flags.batch else history.states:
        states = history.during(name, start, command.ended_at)
        runs = [run for run in history.runs_of(rollout) if run.machine.name == name]
        is_sound = len(states) == 1 and all(run.has_succeeded for run in runs)
        if command.retries_failed and runs and not any(may_be_lost(history, run) for run in runs):
            is_sound = states[-1].status is Status.UP and states[-1].born_at < start
        is_sound &= name not in history.paused(start, command.ended_at)
        if not (is_sound or states[-1].is_retired):
            return False
    return bool(rollout.flags.batch) or command.retries_failed


# Runs


def _unwanted(history: History, retention: Retention, run: Run) -> Iterator[str]:
    event = run.deployment
    machine = run.machine
    fact = f"{machine.name} ran {event} at {run.began_at:.1f}"
    states = history.during(machine.name, history.horizon(event.began_at), run.began_at)
    if not any(one.matches(event.flags.to) for one in states):
        yield f"{'E13' if event.flags.retain else 'D2'} {fact}, which is only for {event.flags.to}"
    if run.version != event.flags.version:
        yield f"D2 {fact} with the payload {run.version}"
    if not run.has_date:
        yield f"D2 {fact} without its date"
    # A machine that is younger than all ordinary copies of an event has got it as a retained one.
    if history.horizon(machine.born_at) < max(one.ended_at for one in history.commands_of(event)):
        return
    if machine.handler != "latest":
        yield f"E13 {fact}, which is from before its join, without a latest handler"
    if retention.obsolete_at.get(event, inf) < run.began_at and not history.is_cut(run.began_at):
        yield f"E12 {fact}, which was forgotten or replaced"


def _out_of_order(history: History, first: Run, second: Run) -> Iterator[str]:
    machine = second.machine
    if (first.machine.name, first.machine.born_at) != (machine.name, machine.born_at):
        return
    rule = "E10" if second.deployment.flags.retain else "D2"
    fact = f"{rule} {machine.name} ran {second.deployment} at {second.began_at:.1f}"
    if first.deployment is second.deployment:
        if not may_run_again(history, first, second):
            yield f"{fact} again"
    elif machine.handler == "latest" and second.deployment.rank < first.deployment.rank:
        yield f"{fact}, after the newer {first.deployment}"


def _misdated(history: History, event: Deployment) -> Iterator[str]:
    """The other rules trust Lamport times, so these must follow the order in which people acted."""
    if not event.ltime or history.is_cut(event.began_at + NEWS_TIME):
        return
    for run in history.runs:
        if run.began_at < history.horizon(event.began_at) and run.deployment.rank > event.rank:
            yield f"D2 {event} counts as older than {run.deployment}, which had run before it"
            return


def _spread(history: History, rollout: Deployment) -> Iterator[str]:
    flags = rollout.flags
    commands = history.commands_of(rollout)
    runs = history.runs_of(rollout)
    healths = {one.health for readings in history.readings.values() for one in readings}
    is_bad = flags.version.endswith(SICK) or crashes_after(flags.version) < flags.healthy
    fails_gate = flags.healthy and is_bad and Health.NO_CHECK not in healths
    if flags.version.endswith(BROKEN) or fails_gate:
        # Only a command that raises the limit goes past the failures that an earlier one has shown.
        limits = [history.limit_of(one) for one in commands]
        batches = 1 + sum(before < after for before, after in pairwise(limits))
        reached = sorted({run.machine.name for run in runs})
        if len(reached) > batches * flags.batch + flags.max_failures:
            yield f"D3 {rollout} has reached {' '.join(reached)}"
    for run in runs:
        # Members that were absent in their turns, and later ones, run it whenever they come.
        steady = history.steady(history.horizon(rollout.began_at), run.began_at)
        at_work = [one.machine for one in runs if one.began_at <= run.began_at < one.ended_at]
        names = [one.name for one in at_work if one in steady]
        if len(names) > flags.batch + flags.max_failures and not history.is_cut(run.began_at):
            yield f"D3 {rollout} ran on {' '.join(names)} at once"


def _not_caught_up(history: History, event: Deployment) -> Iterator[str]:
    for machine in history.machines.values():
        wants_it = machine.handler == "latest" and machine.matches(event.flags.to)
        has_it = any(run.deployment.rank >= event.rank for run in history.runs_on(machine))
        if machine.status is Status.UP and wants_it and not has_it:
            yield f"E9 {machine.name} has not run the retained {event}"
