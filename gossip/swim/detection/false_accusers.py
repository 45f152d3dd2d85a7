"""Counts refuted accusations by accuser. A member that is often wrong is probably unhealthy itself."""

__all__ = ["MAX_ACCUSERS", "WINDOW", "Accusers"]

MAX_ACCUSERS = 32
"""How many accusers are counted by name. The counts of older ones are summed under the empty name."""
MAX_MISTAKES = 100
"""Mistakes remembered per accuser."""
WINDOW = 300.0
"""Seconds for which a mistake counts."""
TROUBLE = 3
"""Mistakes within `WINDOW` that put the blame on the accuser."""


class Accusers:
    """The latest accusers whose accusations were refuted.

    Args:
        spacing: accusations within this many seconds count as one mistake. Probes are slower, so
            such a burst repeats another member's view, as after a partition.
    """

    def __init__(self, spacing: float) -> None:
        self.refuted = {"": 0}
        self._spacing = spacing
        self._mistakes: dict[str, list[tuple[float, str]]] = {}

    def add(self, accuser: str, member: str, at: float, *, mistake: bool) -> None:
        """Count a refuted accusation made at `at`. It is a mistake if nothing supported it."""
        mistakes = self._mistakes[accuser] = self._mistakes.pop(accuser, [])
        self.refuted[accuser] = self.refuted.get(accuser, 0) + 1
        if mistake and all(abs(at - other) >= self._spacing for other, _ in mistakes):
            mistakes.append((at, member))
            del mistakes[:-MAX_MISTAKES]
        if len(self._mistakes) > MAX_ACCUSERS:
            oldest = next(iter(self._mistakes))
            del self._mistakes[oldest]
            self.refuted[""] += self.refuted.pop(oldest)

    def mistakes(self, accuser: str, at: float) -> int:
        """Return the number of recent mistakes, or 0 if they are too few to blame the accuser.

        Accusations of a single member never suffice, because that member may be flapping.
        """
        accused = [name for then, name in self._mistakes.get(accuser, ()) if at - then <= WINDOW]
        return len(accused) if len(accused) >= TROUBLE and len(set(accused)) > 1 else 0

    def troubled(self, at: float) -> dict[str, int]:
        """Return the accusers to blame with their numbers of mistakes, the worst first."""
        counts = [(name, count) for name in self._mistakes if (count := self.mistakes(name, at))]
        return dict(sorted(counts, key=lambda entry: -entry[1]))
