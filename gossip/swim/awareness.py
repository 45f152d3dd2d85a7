"""Lifeguard's local health multiplier.

A node that misses expected nacks or has to refute suspicions is probably slow itself. It then
probes more slowly, to avoid suspecting healthy members.
"""

from __future__ import annotations

__all__ = ["Awareness"]


class Awareness:
    """A score from 0 (healthy) to ``maximum - 1`` that scales the probe interval."""

    def __init__(self, maximum: int) -> None:
        self._maximum = maximum
        self.score = 0

    def apply(self, delta: int) -> None:
        """Move the score, within its bounds."""
        self.score = min(max(self.score + delta, 0), self._maximum - 1)

    def scale(self, interval: float) -> float:
        """Scale an interval by the health score."""
        return interval * (self.score + 1)
