"""The model of a rollout's turns: when it must not go on, and whom it owes its event. Pure.

It judges by the flags of the person who began the rollout, and by what handlers, applications and
machines did. Of the command's requests, it uses only the times at which it decided to go on.
"""

import re
from math import inf
lazy from collections.abc import Iterator

from tests.agent.deployments.history import NEWS_TIME, Health
from tests.agent.deployments.losses import has_vanished
from tests.agent.deployments.verdict import may_be_lost
from tests.agent.deployments.versions import crashes_after, fails_after
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Command, Deployment, History, Run

__all__ = ["is_promised", "judge_rollout"]

LEAVE_TIME = 1.0
"""Seconds in which a stopping agent may still answer as if it stayed."""
AFTERMATH = 55.0
"""Seconds after its run in which a member that leaves must still hold the rollout up."""
QUICK_LOOK = 1
SLOW_LOOK = 8
"""Seconds from a look at a member to the decision: if all members answer, and otherwise."""
_PROMISE = re.compile(r"will get the event on return: (.*)")


def judge_rollout(history: History, rollout: Deployment, *, is_listed: bool) -> Iterator[str]:
    """Yield the violations of a rollout. `is_listed` says that the calm pool retains it."""
    commands = history.commands_of(rollout)
    objections = []
    for command in commands:
        yield from _reckless_batches(history, command)
        faults = _faults(history, command, min(command.finished_at, command.ended_at))
        objections.append(faults)
        if command.status == 0:
            claim = f"the command for {rollout} exited with 0 at {command.ended_at:.1f}"
            yield from (f"{rule} {claim}, but {text}" for rule, text in faults.values())
            yield from _missing_warnings(history, command)
        if command.is_retained:
            yield from (f"D12 {rollout} was retained, but {text}" for _, text in faults.values())
    if is_listed and all(objections):
        yield from (f"D12 {rollout} is retained, but {text}" for _, text in objections[-1].values())
    yield from _left_behind(history, rollout)


# What speaks against going on


def _reckless_batches(history: History, command: Command) -> Iterator[str]:
    """Yield a D3 violation for each batch that a command began despite too many failed turns.

    A turn has failed if `_faults` lists its member when the batch begins, and the limit is
    the ``-max-failures`` in force. The turns of earlier commands count too, unless a disk may have
    lost their outcomes.
    """
    rollout = command.deployment
    for at in sorted(set(command.sent_at.values())):
        earlier = {name for name, sent_at in command.sent_at.items() if sent_at < at}
        for run in _turns(history, rollout, command.began_at):
            if not may_be_lost(history, run):
                earlier.add(run.machine.name)
        faults = [
            text for name, (_, text) in _faults(history, command, at).items() if name in earlier
        ]
        if len(faults) > history.limit_of(command):
            yield f"D3 {rollout} began a batch at {at:.1f}, but {' and '.join(faults)}"


def _turns(history: History, rollout: Deployment, at: float) -> Iterator[Run]:
    """Yield the handler runs of a rollout by which its commands are judged at the time `at`.

    A run counts if a command of the rollout sent its member the event before `at`, the run is the
    latest that has begun on that machine by then, and the machine is not retired.
    """
    commands = history.commands_of(rollout)
    for run in history.runs_of(rollout):
        name = run.machine.name
        if run.began_at > at:
            continue
        state = history.during(name, at, at)[0]
        runs = [one for one in history.runs_on(state) if one.began_at <= at]
        is_watched = any(one.sent_at.get(name, at) < at for one in commands)
        if is_watched and runs and runs[-1] is run and not state.is_retired:
            yield run


def _faults(history: History, command: Command, at: float) -> dict[str, tuple[str, str]]:
    """Return the rule and the reason for each member whose turn is not a success at some time."""
    faults = {}
    for run in _turns(history, command.deployment, at):
        name = run.machine.name
        if _is_lost(history, run, at):
            faults[name] = "D14", f"{name} was lost in its turn"
        elif not run.has_succeeded or run.ended_at > at:
            faults[name] = "D1", f"{name} had not handled it"
        elif problem := _health_problem(history, run, at):
            faults[name] = "D15", f"{name} {problem}"
    return faults


def _is_lost(history: History, run: Run, at: float) -> bool:
    states = history.during(run.machine.name, run.began_at, at)
    if states[-1].status is Status.UP:
        return False
    lost_at = history.absent_since(run.machine.name, at)
    if lost_at < run.ended_at + run.deployment.flags.healthy - LEAVE_TIME:
        return True
    if lost_at >= history.horizon(at - SLOW_LOOK):
        return False
    if states[-1].status is Status.LEFT:
        return at < run.ended_at + AFTERMATH
    return bool(run.deployment.flags.healthy)  # the gate asks it again, and gets no answer


def _health_problem(history: History, run: Run, at: float) -> str:
    """Say why a member with a successful run does not pass ``-healthy``."""
    name = run.machine.name
    period = run.deployment.flags.healthy
    if not period:
        return ""
    if at < run.ended_at + period:
        return f"had run it for less than {period} s"
    if has_vanished(history, run, at):
        return "lost its last check while its handler ran"
    healths = history.healths(name, run.began_at, at)
    if Health.NO_CHECK not in healths[-2:]:
        if fails_after(run.version) < period:
            return "has an application that failed within the period"
        # A first crash after the period counts only once the check has shown it, as below.
        if crashes_after(run.version) < period:
            return "has an application that crashed within the period"
    # A member that has left only causes a warning, and a restart forgets the results.
    states = history.during(name, run.began_at, at)
    if history.is_cut(at) or any(one.status is not Status.UP for one in states):
        return ""
    recent = (one for other in history.states for one in history.during(other, at - SLOW_LOOK, at))
    lag = QUICK_LOOK if all(one.status is Status.UP for one in recent) else SLOW_LOOK
    is_removed = history.healths(name, at - lag, at) == [Health.REMOVED]
    if is_removed and healths[-2:] == [Health.CRITICAL, Health.REMOVED]:
        return "lost its check while that was critical"
    looks = (at - seconds for seconds in range(lag + 1))
    if all(Health.CRITICAL in history.healths(name, look - period, look) for look in looks):
        return f"had a critical check within the last {period} s"
    return ""


def _missing_warnings(history: History, command: Command) -> Iterator[str]:
    """A member that passes ``-healthy`` without a check must be named beside the result."""
    rollout = command.deployment
    if not rollout.flags.healthy:
        return
    for run in _turns(history, rollout, command.ended_at):
        name = run.machine.name
        healths = set(history.healths(name, run.ended_at, command.ended_at))
        is_unchecked = name in command.sent_at and healths <= {Health.NO_CHECK, Health.REMOVED}
        if is_unchecked and not any(name in text for text in command.warnings):
            yield f"D15 {rollout} is done without a warning, but {name} has no check"


# Members that are away


def is_promised(history: History, rollout: Deployment, name: str) -> bool:
    """Whether a member that was away must get the event: a command said so, or went through."""
    for command in history.commands_of(rollout):
        promises = (found[1] for line in command.lines if (found := _PROMISE.search(line)))
        if any(name in re.findall(r"m\d+", names) for names in promises):
            return True
        has_gone_through = command.finished_at < inf and command.status in {0, 2}
        has_gone_through &= not rollout.is_in_doubt
        if (command.status == 0 or has_gone_through) and _is_seen_away(history, command, name):
            return True
    return False


def _is_seen_away(history: History, command: Command, name: str) -> bool:
    """Whether a selected member was away for a whole command, and its agent had seen it leave."""
    states = history.during(name, command.began_at, command.ended_at)
    if len(states) != 1 or states[0].status is Status.UP or history.is_cut(command.ended_at):
        return False
    if history.may_be_forgotten(states[0], command.ended_at):
        return False
    start = history.horizon(states[0].since) - NEWS_TIME
    witness = history.during(command.agent, start, command.ended_at)
    is_known = states[0].born_at < start and all(one.status is Status.UP for one in witness)
    is_known &= witness[-1].born_at < start
    is_known &= all(one.app == states[0].app for one in history.during(name, start))
    return is_known and states[0].matches(command.deployment.flags.to)


def _left_behind(history: History, rollout: Deployment) -> Iterator[str]:
    """Yield a D13 violation for each absent member that ran a stopped rollout on its return.

    A rollout that stops must leave no event for the members that were away or dead, or they would
    install a version that was stopped. It counts as stopped if it never addressed some selected
    member that was running, or if no run had succeeded when its last command ended. Nothing is
    judged if `History.is_cut` holds for that time.
    """
    commands = history.commands_of(rollout)
    start = history.horizon(rollout.began_at)
    end = commands[-1].ended_at
    if history.is_cut(end):
        return
    runs = history.runs_of(rollout)
    steady = [one for one in history.steady(start, end) if one.matches(rollout.flags.to)]
    reached = {run.machine.name for run in runs}
    running = [one for one in steady if one.status is Status.UP]
    has_spared = any(one.name not in rollout.addressed for one in running)
    if not has_spared and any(run.has_succeeded and run.ended_at <= end for run in runs):
        return
    for machine in steady:
        delay = history.verdict_time if machine.status is Status.DEAD else 0.0
        is_absent = machine not in running and machine.since < start - delay
        if is_absent and machine.name in reached:
            yield f"D13 {machine.name} ran {rollout} on its return, although that had stopped"
