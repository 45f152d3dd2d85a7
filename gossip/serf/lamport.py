"""Lamport clocks, which timestamp intents, events and queries without a shared clock.

A Lamport time does not decide the order of delivery, and several events can share one.

A time far in the future would push all clocks towards overflow and make normal messages look too
old. Serf accepts any value; we limit the size of a jump.

Jumps add up, so a pool can be further ahead of a starting member than one jump. That member therefore
*trusts* its own files and the first state that it merges, up to `HIGHEST_TRUSTED`.
"""

__all__ = ["HIGHEST_TIME", "HIGHEST_TRUSTED", "LamportClock"]

HIGHEST_TIME = 2**63 - 1
HIGHEST_TRUSTED = 2**53 - 1
"""Far below an overflow, and exact in JavaScript. It takes 32 of the largest default jumps."""


class LamportClock:
    """One logical clock, starting at 1.

    Args:
        max_jump: a received time that is more than this ahead of the clock is rejected.
    """

    def __init__(self, max_jump: int) -> None:
        self._max_jump = max_jump
        self._floor = 0
        self.time = 1

    def resume(self, seen: int, gap: int) -> bool:
        """Resume from a saved time. Return False, with no change, if it is implausible.

        Args:
            seen: the saved time, or 0.
            gap: how many later values the previous start may have used. This node skips them until
                `settle`; other nodes may use them.
        """
        if not self.trust(seen):
            return False
        self._floor = self.time + gap
        return True

    def settle(self) -> None:
        """Stop avoiding times that we may have used before a restart: a peer's clock now covers them."""
        self._floor = 0

    @property
    def upcoming(self) -> int:
        """The next result of `increment`: `time`, unless the previous start may have used it."""
        return max(self.time, self._floor)

    def increment(self) -> int:
        """Return the time for a new local message and advance the clock."""
        taken = self.upcoming
        self.time = taken + 1
        return taken

    def trust(self, seen: int) -> bool:
        """As `witness`, but allow a jump of any size to a time up to `HIGHEST_TRUSTED`."""
        if self.time < seen <= HIGHEST_TRUSTED:
            self.time = seen
        return self.witness(seen)

    def witness(self, seen: int) -> bool:
        """Advance past a received time. Return False, with no change, if it is implausible."""
        if seen - self.time > self._max_jump or seen > HIGHEST_TIME:
            return False
        if seen >= self.time:
            self.time = seen + 1
        return True
