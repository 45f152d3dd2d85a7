"""Lifeguard's local health, and the back-off that gives the targets of probes more time.

A node that misses expected nacks or has to refute suspicions is probably slow itself. Its score and
its back-off rise together. Nacks that come just after a probe's deadline, as they do with the default
timing, raise only the back-off. The node is healthy, but the silence may be a cut, and accusing at
full speed would declare the other side dead before the cut ends. memberlist has one number for both,
so the scores of its healthy members rise after a machine dies.

Finding a dead machine does not raise the score, unless no other member is left to ask. A node that is
alone probes nobody, so its score stays up after a stall.
"""

__all__ = ["Awareness"]


class Awareness:
    """Two levels from 0 to ``maximum - 1``.

    Attributes:
        score: the evidence against this node's own health.
        backoff: the extra probe intervals that a probe waits for its answer.
    """

    def __init__(self, maximum: int) -> None:
        self._highest = maximum - 1
        self.score = 0
        self.backoff = 0

    def apply(self, delta: int) -> None:
        """Move both levels, within their bounds."""
        if delta > 0 or self.backoff:  # the score never exceeds the back-off
            self.score = min(max(self.score + delta, 0), self._highest)
            self.backoff = min(max(self.backoff + delta, 0), self._highest)

    def back_off(self, missing: int) -> None:
        """Slow down by the nacks that were missing at the deadline of a silent probe."""
        self.backoff = min(self.backoff + missing, self._highest)

    def doubt(self, missing: int) -> None:
        """Raise the score by the nacks of that probe that never came."""
        self.score = min(self.score + missing, self.backoff)

    def scale(self, interval: float) -> float:
        """Scale an interval by the back-off."""
        return interval * (self.backoff + 1)
