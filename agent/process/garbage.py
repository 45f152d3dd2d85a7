"""How often the agent's process looks for garbage.

    Python's thresholds --collect_less_often--> rarer collections --collect_as_usual--> Python's

Rarer collections save CPU while requests are small and not too many. The first sign of another load
ends them for good.
"""

import gc

__all__ = ["COLLECTOR"]

YOUNG_OBJECTS = 10_000
"""New objects between collections. With Python's 700, those of open requests are scanned repeatedly."""


class _Collector:
    """Changes the thresholds of the young and the middle generation."""

    def __init__(self) -> None:
        self._usual: tuple[int, int] | None = None  # while collections are rarer

    def collect_less_often(self) -> None:
        """Begin the rarer collections. An interpreter without three generations stays as it is."""
        young, middle, old = gc.get_threshold()
        if old:
            self._usual = young, middle
            # With 0, every second collection includes the middle generation. With Python's 10, that
            # would grow to 100,000 objects, and scanning them would stop the loop for 100 ms.
            gc.set_threshold(YOUNG_OBJECTS, 0)

    def collect_as_usual(self) -> None:
        """End the rarer collections, if they have begun."""
        if self._usual is not None:
            gc.set_threshold(*self._usual)
            self._usual = None


COLLECTOR = _Collector()
