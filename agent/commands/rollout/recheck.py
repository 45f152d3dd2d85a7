"""Looks at the earlier batches again, because an application may die after its health gate.

They run their checks for this, whatever the interval. A member that has a critical check, is silent
or has failed holds the rollout up until it has been healthy for the whole period again. After
``-wait`` it is a failure. Maintenance does not count, and a member that has left gives a warning.

Asking all earlier members before each batch would cost the square of their number. So they take
turns, as many as fit one request or one batch, and all are asked only before the end.

A check that is critical while its service or node is in maintenance gives only a warning.
"""

from itertools import islice
lazy from collections.abc import Mapping

from agent.commands.rollout.effects import Pause
from agent.commands.rollout.holdups import Holdups
from agent.commands.rollout.options import batch_seconds
from agent.commands.rollout.remote import LOOK_INTERVAL, MAX_MEMBERS, SHORT_WAIT
from agent.commands.rollout.turn import answers
from gossip.wire.receipt import ReceiptState
lazy from agent.commands.rollout.effects import Waiting
lazy from agent.commands.rollout.remote import Remote
lazy from agent.commands.rollout.report import Report
lazy from agent.commands.rollout.turn import Turn
lazy from gossip.wire.report import RolloutOptions

__all__ = ["Recheck"]

TITLE = "earlier batches"
RECENT = 1.0
"""Seconds for which a check's result counts as new. An agent runs a check no more often."""


class Recheck:
    """The members that have passed the gate of a rollout whose batches have this `size`."""

    def __init__(self, remote: Remote, options: RolloutOptions, report: Report, size: int) -> None:
        self._remote = remote
        self._clock = remote.clock
        self._options = options
        self._report = report
        self._sample_size = max(size, MAX_MEMBERS)
        self._passed: dict[str, Turn] = {}  # the one that was asked longest ago comes first
        self._recovering: set[str] = set()  # no longer critical, but not for long enough

    def add(self, turns: Mapping[str, Turn]) -> None:
        """Watch these members from now on, as long as their turns are good."""
        if self._options.healthy:
            self._passed |= turns

    def run(self, *, of_all: bool) -> Waiting[list[str]]:
        """Wait until earlier members are well, or a newer event comes. Return those that failed."""
        sample = self._take_sample(len(self._passed) if of_all else self._sample_size)
        noticed_at: dict[str, float] = {}  # never reset, so that flapping cannot hold it for ever
        holdups = Holdups(self._report.note)
        unwell = yield from self._examine(sample)
        while unwell and not self._remote.newer:
            if news := [name for name in unwell if name not in noticed_at]:
                noticed_at |= dict.fromkeys(news, self._clock.now)
                self._report.print_states("waiting for", news)
                causes = {name: self._passed[name].receipt.get("Problem", "") for name in news}
                holdups.name(causes, self._clock.now)
            self._report.progress(TITLE, unwell)
            yield Pause(self._clock.now + LOOK_INTERVAL)
            overdue = {name for name in unwell if self._is_overdue(name, noticed_at[name])}
            yield from self._look(unwell, RECENT)
            unwell = self._open(unwell)
            if overdue or not unwell:  # the others may have turned critical meanwhile
                unwell = yield from self._examine(sample)
            if overdue.intersection(unwell):
                self._report.print_states(TITLE, unwell)
                return unwell  # as at the deadline of a batch, every open state is a failure
        if noticed_at and not self._remote.newer:
            self._report.print_states(TITLE, list(noticed_at))
        return []

    def _take_sample(self, size: int) -> list[str]:
        """Return the next members to ask, and move them to the end. Failed ones drop out."""
        taken = {name: self._passed.pop(name) for name in list(islice(self._passed, size))}
        good = [name for name in taken if taken[name].receipt["State"] == ReceiptState.HANDLED]
        self._passed |= {name: taken[name] for name in good}
        return good

    def _examine(self, names: list[str]) -> Waiting[list[str]]:
        """Have some members run their checks, and return those that hold the rollout up."""
        began = self._clock.now
        waiting = names
        while waiting and not self._remote.newer:
            waited = self._clock.now - began
            is_last = waited >= batch_seconds(self._options)
            waiting = yield from self._look(waiting, RECENT + waited, accepts_stale=is_last)
            if waiting:
                yield Pause(self._clock.now + SHORT_WAIT)
        return self._open(names)

    def _look(
        self, names: list[str], max_age: float, *, accepts_stale: bool = False
    ) -> Waiting[list[str]]:
        """Poll members that have passed the health gate, and update their turns and the report.

        The members rerun each check whose result is more than `max_age` seconds old. Return those
        that seem healthy but still lack such a new result, so that the caller can poll them again.
        With `accepts_stale`, they get a warning instead, and the returned list is empty.
        """
        self._remote.deadline = self._clock.now + batch_seconds(self._options)
        observations = yield from self._remote.look(names, max_age=max_age)
        stale = []
        for name, observed in observations.items():
            turn = self._passed[name]
            turn.see_again(observed, self._clock.now)
            self._report.receipts[name] = turn.receipt
            if turn.is_open and answers(observed) and not observed.unhealthy:
                self._recovering.add(name)
            else:
                self._recovering.discard(name)
            if turn.is_open:
                continue
            if observed.stale and not accepts_stale:
                stale.append(name)
            else:
                self._report.doubts.see(name, observed)
        return stale

    def _open(self, names: list[str]) -> list[str]:
        return [name for name in names if self._passed[name].is_open]

    def _is_overdue(self, name: str, noticed_at: float) -> bool:
        """Return True if a member that was found unhealthy at `noticed_at` has run out of time.

        It gets as long as a batch does. If its checks are no longer critical, it also gets the
        ``-healthy`` period, so that a recovery just before the deadline can still count.
        """
        grace = self._options.healthy if name in self._recovering else 0.0
        return self._clock.now >= noticed_at + batch_seconds(self._options) + grace
