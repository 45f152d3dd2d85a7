"""The model of D11 and D13: each event that a member was owed has run, or its handler was told. Pure.

An agent reports a loss to a handler's next run. So each calm only notes what has not run, and the
story ends with one more event if a handler has yet to be told.
"""

from typing import NamedTuple
lazy from collections.abc import Iterator

from tests.agent.deployments.turns import is_promised
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Deployment, History, Machine

__all__ = ["Debt", "debts_of", "is_open"]


class Debt(NamedTuple):
    """An event that a machine was owed, and had not run in a calm."""

    machine: Machine
    event: Deployment
    rule: str

    def __str__(self) -> str:
        return f"{self.rule} {self.machine.name} has not run {self.event}, and was not told"


def debts_of(history: History) -> Iterator[Debt]:
    """Yield the debts of a calm fleet. A `latest` handler may skip an event for a newer one."""
    for machine in history.machines.values():
        runs = history.runs_on(machine)
        for event in history.deployments:
            if machine.handler == "latest":
                has_run = any(run.deployment.rank >= event.rank for run in runs)
            else:
                has_run = any(run.deployment is event for run in runs)
            if not has_run and _is_owed(history, machine, event) and _is_known(history, event):
                rule = "D13" if is_promised(history, event, machine.name) else "D11"
                yield Debt(machine, event, rule)


def is_open(history: History, debt: Debt) -> bool:
    """Whether the debt's handler is still at work, and has had neither the event nor a notice."""
    machine, event, _ = debt
    states = history.during(machine.name, machine.since)
    is_same = all(
        (one.born_at, one.handler) == (machine.born_at, machine.handler) for one in states
    )
    runs = (run for run in history.runs_on(machine) if run.began_at >= event.began_at)
    is_paid = any(run.missed or run.deployment is event for run in runs)
    return is_same and states[-1].status is Status.UP and not is_paid


def _is_owed(history: History, machine: Machine, event: Deployment) -> bool:
    """Whether an event was sent to a member that has had its disk, tag and handler ever since."""
    is_sent = not event.flags.batch or (machine.name in event.addressed and not event.is_in_doubt)
    is_sent = is_sent or is_promised(history, event, machine.name)
    if not (event.ltime and is_sent) or machine.handler == "none":
        return False
    calms = (at for at in history.calms if machine.born_at <= at <= event.began_at)
    has_joined = any(history.during(machine.name, at, at)[0].status is Status.UP for at in calms)
    states = history.during(machine.name, history.horizon(event.began_at))
    is_chosen = all(
        one.matches(event.flags.to) and one.handler == machine.handler for one in states
    )
    if any(one.is_retired for one in states):
        return False
    is_owed = has_joined and is_chosen and machine.status is Status.UP
    return is_owed and not _may_be_left_out(history, machine, event)


def _may_be_left_out(history: History, machine: Machine, event: Deployment) -> bool:
    """Whether a single event was selected by tag when the pool may have forgotten a machine."""
    flags, at = event.flags, event.began_at
    if flags.batch or flags.to != machine.app or is_promised(history, event, machine.name):
        return False
    if flags.retain and machine.handler == "latest":
        return False
    return history.may_be_forgotten(history.during(machine.name, at, at)[0], at)


def _is_known(history: History, event: Deployment) -> bool:
    """Whether a running member must know of an event. Otherwise, nobody can report its loss."""
    if event.flags.batch:  # each member gets an event of its own, from one of these agents
        return all(_remembers(history, one.agent, event) for one in history.commands_of(event))
    witnesses = event.agent, *(run.machine.name for run in history.runs_of(event))
    return any(_remembers(history, name, event) for name in witnesses)


def _remembers(history: History, name: str, event: Deployment) -> bool:
    machine = history.machines[name]
    is_damaged = any(at >= event.began_at for at in history.damaged[name])
    return machine.status is Status.UP and machine.born_at <= event.began_at and not is_damaged
