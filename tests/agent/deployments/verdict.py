"""The model of ``gossip receipts``: whether the members of a calm fleet are right. Pure.

A member is wrong, right, or in doubt. Doubt is for what no agent can know, such as the outcome that a
damaged disk has lost. Either answer is allowed then.
"""

lazy from collections.abc import Sequence

from tests.agent.deployments.history import SAVE_TIME, Health
from tests.agent.deployments.losses import has_vanished, may_have_died, may_have_vanished
from tests.agent.incidents.record import Status
lazy from tests.agent.deployments.history import Deployment, History, Machine, Run

__all__ = ["Verdict", "is_noticeable", "may_be_lost"]

OVERDUE_TIME = 15.0
"""Seconds by which agents may differ on when a member is overdue."""
SETTLE_TIME = 10.0
"""Seconds after which a change of a check no longer matters to a gate."""


class Verdict:
    """The truth about the members that a selector asks for.

    A member that left before `overdue_at` should be back by `now`. A retired one does not count.

    Attributes:
        wrong: the reason for each member that is certainly wrong.
        problem: why the status must be 2, or an empty string.
        is_correct: the status must be 0.
    """

    def __init__(
        self,
        history: History,
        retained: Sequence[Deployment],
        selector: str,
        overdue_at: float,
        now: float,
    ) -> None:
        self._history = history
        self._retained = retained
        self._selector = selector
        self._overdue_at = overdue_at
        self._now = now
        asked = [one for one in history.machines.values() if one.matches(selector)]
        asked = [one for one in asked if not one.is_retired]
        self._running = [one for one in asked if one.status is Status.UP]
        self._with_handler = [one for one in self._running if one.handler != "none"]
        self._last = {one.name: run for one in self._running if (run := history.last_run(one))}
        fired = [one for one in history.deployments if one.ltime]
        # A problem is certain if it holds for all events, and for the fewest that may be known.
        visible = [one for one in fired if self._is_visible(one)]
        owed = [one for one in visible if self._is_visible(one, despite_moves=False)]
        self.wrong = {
            one.name: reason
            for one in asked
            if (reason := self._problem(one, owed))
            and self._problem(one, fired)
            and is_noticeable(history, one, now)
        }
        reasons = [f"{name} {reason}" for name, reason in self.wrong.items()]
        self.problem = "; ".join(reasons) or (self._mixture(visible) and self._mixture(fired))
        self.is_correct = not (
            self._mixture(fired)
            or any(self._problem(one, fired) or self._is_in_doubt(one, fired) for one in asked)
        )

    # What a member should have

    def _newest(self, machine: Machine, events: Sequence[Deployment]) -> Deployment | None:
        selecting = (one for one in events if self._selects(one, machine))
        return max(selecting, key=lambda one: one.rank, default=None)

    def _selects(self, event: Deployment, machine: Machine) -> bool:
        if not machine.matches(event.flags.to):
            return False
        if not event.is_unfinished or event in self._retained or machine.name in event.addressed:
            return True
        # Only members that can still be rolled back keep a stopped rollout in force.
        reached = (self._history.machines[name] for name in event.addressed)
        names = [one.name for one in reached if one.handler != "none" and not one.is_retired]
        return not all(self._has_moved_on(name, event) for name in names or event.addressed)

    def _has_moved_on(self, name: str, rollout: Deployment) -> bool:
        """Whether a member has run another version since, or a later rollout is to bring one."""
        machine = self._history.machines[name]
        begun = (one for one in self._history.deployments if one.flags.batch and one.addressed)
        later = self._newest(machine, [one for one in begun if one.rank > rollout.rank])
        if later and later.flags.version != rollout.flags.version:
            return True
        run = self._history.last_run(machine)
        if run is None:
            return False
        return run.deployment.rank > rollout.rank and run.version != rollout.flags.version

    def _is_visible(self, event: Deployment, *, despite_moves: bool = True) -> bool:
        """Whether the pool must know of an event, even after it has expired.

        A run from before a move may be another pool's, so it shows no event that others owe.
        """
        running = (one for one in self._history.machines.values() if one.status is Status.UP)
        last_runs = filter(None, map(self._history.last_run, running))
        runs = (run for run in last_runs if not may_be_lost(self._history, run))
        witnesses = (run for run in runs if despite_moves or not self._is_before_move(run))
        return event in self._retained or any(run.deployment is event for run in witnesses)

    def _is_before_move(self, run: Run) -> bool:
        return run.began_at < self._history.moved_at.get(run.machine.name, 0.0)

    # What is wrong

    def _problem(self, machine: Machine, events: Sequence[Deployment]) -> str:
        if machine.status is Status.DEAD:
            return "is dead"
        if machine.status is Status.LEFT:
            return "is overdue" if machine.since < self._overdue_at - OVERDUE_TIME else ""
        if run := self._last.get(machine.name):
            newest = self._newest(machine, [*events, run.deployment])
            return self._problem_of_run(machine, run, newest)
        newest = self._newest(machine, events)
        if newest is None:
            return ""
        if machine.handler == "none":
            # A rollout stays current while it is the newest event of a member with a handler.
            current = filter(None, (self._newest(one, events) for one in self._with_handler))
            rollouts = [one for one in (newest, *current) if one.flags.batch]
            demands = [*self._retained, *rollouts]
            is_chosen = any(one.flags.to and machine.matches(one.flags.to) for one in demands)
            return "has no handler" if is_chosen else ""
        is_owed = self._was_there(machine, newest) and not self._is_new_by_move(machine, newest)
        return f"has not run {newest}" if machine.handler == "latest" or is_owed else ""

    def _is_new_by_move(self, machine: Machine, event: Deployment) -> bool:
        """Whether a machine without a run looks like one that came from another pool after an event.

        That one owes no single event, unless the sender has listed its name.
        """
        flags = event.flags
        is_open = not flags.to or flags.to.startswith("^")
        has_moved = event.began_at < self._history.moved_at.get(machine.name, 0.0)
        return has_moved and is_open and not (flags.batch or flags.retain)

    def _problem_of_run(self, machine: Machine, run: Run, newest: Deployment | None) -> str:
        event = run.deployment
        if not run.has_succeeded:
            return f"has failed at {event}"
        if event is newest:
            is_gated = event.is_unfinished and event.flags.healthy
            is_ill = self._healths(machine) == [Health.CRITICAL]
            is_ill |= has_vanished(self._history, run, self._now)
            return "is unhealthy" if is_gated and is_ill else ""
        if newest is None:
            return ""  # it was retagged, as a spare is, and nothing is meant for it now
        if run.version != newest.flags.version:
            return f"has {event} instead of {newest}"
        runs = self._history.runs_on(machine)
        if any(one.deployment is newest and one.has_succeeded for one in runs):
            return ""  # a plain handler runs a slower rollout of the same version afterwards
        has_missed = event.rank < newest.rank and self._was_there(machine, newest)
        return f"has missed {newest}" if has_missed else ""

    def _was_there(self, machine: Machine, event: Deployment) -> bool:
        """Whether a machine has had its disk, its tag and a handler since before an event."""
        start = self._history.horizon(event.began_at)
        states = self._history.during(machine.name, start)
        fits = all(one.matches(event.flags.to) and one.handler != "none" for one in states)
        fits &= not any(one.is_retired for one in states)
        return fits and machine.born_at < start

    def _mixture(self, events: Sequence[Deployment]) -> str:
        """Say why the members are not deployed as a whole, even if each of them is right."""
        known = [*events, *(run.deployment for run in self._last.values())]
        if not any(one.name in self._last and self._newest(one, known) for one in self._running):
            return "nothing is deployed to them"
        asked_about = [one for one in events if self._selector and one.flags.to == self._selector]
        for machine in self._running:
            for among in (events, self._retained, asked_about):
                event = self._newest(machine, among)
                names = {one.name for one in self._running if event and one.matches(event.flags.to)}
                versions = {run.version for name, run in self._last.items() if name in names}
                if len(versions) > 1:
                    return f"the members under {event} have {' and '.join(sorted(versions))}"
        return ""

    # What agents cannot know

    def _is_in_doubt(self, machine: Machine, events: Sequence[Deployment]) -> bool:
        """Whether ``receipts`` may refuse to confirm a member that has no problem."""
        if any(one.is_in_doubt for one in events):
            return True
        if machine.status is Status.LEFT:
            # Its leave may have gone unheard, or an event may have stopped it.
            sent = [one for one in events if not one.flags.batch or machine.name in one.addressed]
            newest = filter(None, (self._newest(machine, events), self._newest(machine, sent)))
            is_later = any(self._history.horizon(one.began_at) < machine.since for one in newest)
            is_late = machine.since < self._overdue_at + OVERDUE_TIME
            return is_later or is_late or self._history.is_cut(machine.since)
        run = self._last.get(machine.name)
        if run is None:
            selecting = (one for one in events if self._selects(one, machine))
            if machine.handler == "none":
                return any(self._cannot_be_replaced(one) for one in selecting)
            return machine.handler == "user" and any(
                self._may_owe(machine, one) for one in selecting
            )
        if self._is_before_move(run):
            return True  # such a run confirms a deployment only while the pool knows its event
        gated = (one for one in events if one.is_unfinished and one.flags.healthy)
        is_gated = any(one.flags.version == run.version for one in gated)
        is_gated |= any(self._has_missed_gate(run, one) for one in events)
        is_well = self._healths(machine) in ([Health.PASSING], [Health.NO_CHECK])
        is_well &= not machine.in_maintenance
        is_well &= not (may_have_vanished(self._history, run) or may_have_died(self._history, run))
        return may_be_lost(self._history, run) or (is_gated and not is_well) or self._undoes(run)

    def _cannot_be_replaced(self, event: Deployment) -> bool:
        """Whether an event is a rollout whose selector chooses no running member with a handler.

        Only such members show that a newer event has replaced it, so it may still count as current.
        """
        flags = event.flags
        has_witness = any(one.matches(flags.to) for one in self._with_handler)
        return bool(flags.batch and flags.to) and not has_witness

    def _has_missed_gate(self, run: Run, rollout: Deployment) -> bool:
        """Whether a machine was absent in its turn of an incomplete rollout with ``-healthy``.

        The gate still applies to it, even if the rollout has announced its end. No turn has recorded
        its maintenance, so that counts against it too. The manual states the limit.
        """
        name = run.machine.name
        commands = self._history.commands_of(rollout)
        is_gated = bool(rollout.flags.healthy) and rollout.flags.version == run.version
        was_absent = name in rollout.addressed and all(name not in one.sent_at for one in commands)
        return is_gated and was_absent and any(one.status != 0 for one in commands)

    def _undoes(self, last: Run) -> bool:
        """Whether a run has replaced one whose event was made later, as across a partition."""
        runs = (run for run in self._history.runs_on(last.machine) if run.has_succeeded)
        return any(run.deployment.began_at > last.deployment.began_at for run in runs)

    def _may_owe(self, machine: Machine, event: Deployment) -> bool:
        """A plain handler owes no single event from before its join, whatever the pattern."""
        first = self._history.states[machine.name][0]
        ended_at = max(one.ended_at for one in self._history.commands_of(event))
        is_earlier = ended_at < self._history.horizon(first.born_at)
        return bool(event.flags.batch or event.may_be_retained) or not is_earlier

    def _healths(self, machine: Machine) -> list[Health]:
        return self._history.healths(machine.name, self._now - SETTLE_TIME)


def is_noticeable(history: History, machine: Machine, now: float) -> bool:
    """A stopped machine may be forgotten, or have gone before the others heard of it or its tag."""
    if machine.status is Status.UP:
        return True
    if history.may_be_forgotten(machine, now):
        return False
    start = history.horizon(machine.since)
    states = history.during(machine.name, start)
    return machine.born_at < start and all(one.app == machine.app for one in states)


def may_be_lost(history: History, run: Run) -> bool:
    """Whether a kill or a damaged disk may have lost the outcome of a run."""
    name = run.machine.name
    states = history.during(name, run.ended_at, run.ended_at + SAVE_TIME)
    is_killed = run.has_succeeded and any(one.status is Status.DEAD for one in states)
    return is_killed or any(at >= run.began_at for at in history.damaged[name]) or _is_brief(run)


def _is_brief(run: Run) -> bool:
    return not run.has_succeeded and run.ended_at - run.began_at < SAVE_TIME
