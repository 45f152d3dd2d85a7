"""Decide when the final reads may stop.

One round of equal reads proves little. An eventually consistent store may show a write later, and a
late failover may still discard one. So the values must also stay the same for a while::

    nodes differ, or one has no answer  <-->  all agree  --(unchanged for stable_for)-->  stable

``agree_within`` bounds the time until the last change. An agreement that began by then may finish.
Missing writes that nobody has read get all of that time, because they may still be in a queue.
"""

lazy from collections.abc import Sequence

from simulations.cluster.results.set_checks import FinalReads, lost_values
lazy from simulations.cluster.results.history import History, Read
lazy from simulations.plans.workload_table import Workload

__all__ = ["Agreement"]

FIRST_READ_PERIODS = 3
"""How many times ``stable_for`` to wait if no read of the whole run has succeeded."""


class Agreement:
    """Follows the rounds of final reads, which begin at `now`. Add each read to `history` first."""

    def __init__(
        self, workload: Workload, history: History, now: float, *, healed_at: float
    ) -> None:
        self._stable_for = workload.stable_for
        self._history = history
        self._recovery_values = {
            write.value for write in history.acknowledged() if write.start >= healed_at
        }
        self._began_at = now
        self._deadline = now + workload.agree_within
        self._changed_at = now
        self._stable_at = now + workload.stable_for
        """Until when the present values must stay the same."""
        self._answers: dict[str, Read] = {}
        """Each node's latest successful read."""
        self._seen: set[int] = set()
        for read in history.reads:
            self._seen.update(read.values)
        self._never_read = not any(read.ok for read in history.reads)

    def add_round(self, reads: Sequence[Read], now: float) -> FinalReads | None:
        """Take one read of each node. Return the result, or None if another round is needed."""
        self._note(reads, now)
        answers = list(self._answers.values())
        stable_at = self._stable_at
        confirmed = {read.node for read in answers if read.start >= stable_at}
        agree = len(answers) == len(reads) and len({read.values for read in answers}) == 1
        if agree and len(confirmed) == len(reads):
            return FinalReads(answers, [], stable=True)
        deadline = self._deadline
        if agree and self._changed_at <= deadline:
            deadline = max(deadline, stable_at + self._stable_for)
        elif self._never_read:  # the command is probably wrong, and the user is waiting
            deadline = min(deadline, self._began_at + FIRST_READ_PERIODS * self._stable_for)
        if any(read.start < deadline for read in reads):
            return None
        return FinalReads(
            [read for read in reads if read.ok],
            [read for read in reads if not read.ok],
            stable=len(confirmed) == len(reads),
        )

    def _note(self, reads: Sequence[Read], now: float) -> None:
        changed = False
        for read in reads:
            if not read.ok:
                continue
            before = self._answers.get(read.node)
            if before is None or before.values != read.values:
                changed = True
                self._seen.update(read.values)
            self._answers[read.node] = read
            self._never_read = False
        if changed:
            self._changed_at = now
            self._stable_at = now + self._stable_for
            if self._may_be_queued():
                self._stable_at = max(self._stable_at, self._deadline)

    def _may_be_queued(self) -> bool:
        """Whether waiting for missing writes that nobody has read could change the verdict.

        It cannot once the store shows a write from after the heal, yet lacks one that was read.
        A store that shows none of those may still be loading.
        """
        present = set[int]().union(*(read.values for read in self._answers.values()))
        missing = lost_values((write.value for write in self._history.acknowledged()), present)
        if self._seen.issuperset(missing):
            return False
        is_behind = bool(self._recovery_values) and self._seen.isdisjoint(self._recovery_values)
        return is_behind or self._seen.isdisjoint(missing)
