"""The model of checks that are gone, and still count against a member's last run. Pure.

A restart of the agent ends no loss, unless the disk had no time or no room to store it.
"""

from itertools import takewhile

from tests.agent.deployments.history import SAVE_TIME, Health
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import History, Run

__all__ = ["has_died", "has_vanished", "may_have_died", "may_have_vanished"]


def has_vanished(history: History, run: Run, at: float) -> bool:
    """Whether the check went during a run, or in the unbroken series of gated runs that it ends."""
    earlier = reversed(_runs_up_to(history, run))
    gated = takewhile(lambda one: one.deployment.flags.healthy, earlier)
    removals = (when for one in (run, *gated) for when in _removals(history, one, one.ended_at))
    lasting = (when for when in removals if not _has_returned(history, run, when, at))
    return any(_is_remembered(history, run, when, at) for when in lasting)


def may_have_vanished(history: History, run: Run) -> bool:
    """Like `has_vanished`, whatever has happened since to the disk, or has run in between."""
    gated = (one for one in _runs_up_to(history, run) if one.deployment.flags.healthy)
    return any(_removals(history, one, one.ended_at) for one in (run, *gated))


def has_died(history: History, run: Run, at: float) -> bool:
    """Whether the check was removed while critical, between the start of a run and some time."""
    healths = history.healths(run.machine.name, run.began_at, at)
    results = [one for one in healths if one is not Health.NO_CHECK]
    if results[-2:] != [Health.CRITICAL, Health.REMOVED]:
        return False
    return _is_remembered(history, run, _removals(history, run, at)[-1], at)


def may_have_died(history: History, run: Run) -> bool:
    """Like `has_died`, but the disk may have lost that, or a restart may lie before the removal."""
    return {Health.CRITICAL, Health.REMOVED} <= set(history.healths(run.machine.name, run.began_at))


def _runs_up_to(history: History, run: Run) -> list[Run]:
    return [one for one in history.runs_on(run.machine) if one.began_at <= run.began_at]


def _removals(history: History, run: Run, end: float) -> list[float]:
    readings = history.readings[run.machine.name]
    return [at for at, health in readings if health is Health.REMOVED and run.began_at < at <= end]


def _has_returned(history: History, run: Run, removed_at: float, end: float) -> bool:
    later = (health for at, health in history.readings[run.machine.name] if removed_at < at <= end)
    return any(health not in {Health.REMOVED, Health.NO_CHECK} for health in later)


def _is_remembered(history: History, run: Run, removed_at: float, at: float) -> bool:
    name = run.machine.name
    states = history.during(name, removed_at, removed_at + SAVE_TIME)
    is_killed = any(one.status is Status.DEAD for one in states)
    return not (is_killed or any(removed_at <= when <= at for when in history.damaged[name]))
