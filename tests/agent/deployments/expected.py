"""The model of ``gossip receipts -expect``, in a calm fleet. Pure. See `verdict` for doubt."""

from tests.agent.deployments.history import Health
from tests.agent.deployments.losses import has_died, may_have_died
from tests.agent.deployments.verdict import is_noticeable, may_be_lost
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import History, Machine

__all__ = ["Expectation"]

ASK_TIME = 3.0
"""Seconds in which a change of a check may or may not be in the answer."""


class Expectation:
    """The truth about whether the members of a selector have a version. Attributes as in `Verdict`.

    Args:
        asked_at: when the question was put. The answer, at `now`, may have waited for checks.
        expects_back: a member that has left is awaited, unless it was retired.
    """

    def __init__(
        self,
        history: History,
        selector: str,
        version: str,
        asked_at: float,
        now: float,
        *,
        expects_back: bool,
    ) -> None:
        self._history = history
        self._version = version
        self._since = min(asked_at, now - ASK_TIME)
        self._now = now
        self._expects_back = expects_back
        asked = [one for one in history.machines.values() if one.matches(selector)]
        asked = [one for one in asked if not one.is_retired]
        doubtful = [one for one in asked if self._is_in_doubt(one)]
        certain = (one for one in asked if one not in doubtful)
        self.wrong = {one.name: reason for one in certain if (reason := self._problem(one))}
        self.problem = "; ".join(f"{name} {reason}" for name, reason in self.wrong.items())
        if not any(one.status is Status.UP for one in asked):
            self.problem = "no selected member runs"
        self.is_correct = not (self.problem or doubtful)

    def _problem(self, machine: Machine) -> str:
        if machine.status is not Status.UP:
            return "is dead" if machine.status is Status.DEAD else "is awaited"
        run = self._history.last_run(machine)
        if run is None:
            return "has run nothing"
        if not run.has_succeeded:
            return f"has failed at {run.deployment}"
        if run.version != self._version:
            return f"has {run.version}"
        if has_died(self._history, run, self._since):
            return "lost its check while that was critical"
        return "has a critical check" if self._healths(machine) == [Health.CRITICAL] else ""

    def _is_in_doubt(self, machine: Machine) -> bool:
        if machine.status is not Status.UP:
            is_excused = machine.status is Status.LEFT and not self._expects_back
            is_unheard = self._history.is_cut(machine.since)
            return is_excused or is_unheard or not is_noticeable(self._history, machine, self._now)
        run = self._history.last_run(machine)
        if run and may_be_lost(self._history, run):
            return True
        is_clear = self._healths(machine) in ([Health.PASSING], [Health.NO_CHECK])
        is_clear &= not (run and may_have_died(self._history, run))
        return not self._problem(machine) and (machine.in_maintenance or not is_clear)

    def _healths(self, machine: Machine) -> list[Health]:
        return self._history.healths(machine.name, self._since, self._now)
