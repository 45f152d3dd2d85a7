"""How much gossip of the joins the nodes still had to send, from second 0 on."""

from statistics import fmean

__all__ = ["JoinQueues"]

LEFTOVER = 1
"""Queued broadcasts that delay nothing. A last one can wait for some ticks."""


class JoinQueues:
    """The length of each observed queue, until it first drained. Later news is the plan's own."""

    def __init__(self) -> None:
        self.draining: set[str] = set()
        """The nodes whose queue should be read again."""
        self.until = 0.0
        """The second at which the last queue had drained."""
        self._readings: dict[str, list[tuple[float, int]]] = {}

    def note(self, name: str, at: float, length: int) -> None:
        """Record a node's queue: at second 0, and then while the node is in `draining`."""
        if length > LEFTOVER:
            self.draining.add(name)
        else:
            self.draining.discard(name)
            length = 0
        readings = self._readings.setdefault(name, [])
        if not readings or length < readings[-1][1]:
            readings.append((at, length))
            self.until = max(self.until, at)

    def mean_at(self, second: float) -> float:
        """Return how many broadcasts a node had queued at that time, on average."""
        if second >= self.until:
            return 0.0
        return fmean(
            min(length for at, length in readings if at <= second)
            for readings in self._readings.values()
        )
