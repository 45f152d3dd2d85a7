"""How often the agent's process looks for garbage."""

import gc

__all__ = ["PYTHONS_THRESHOLDS", "collect_less_often"]

PYTHONS_THRESHOLDS = gc.get_threshold()
"""The interpreter's own thresholds, for the young, middle and old generation."""
YOUNG_OBJECTS = 10_000
"""New objects between collections. With Python's 700, those of open requests are scanned repeatedly."""


def collect_less_often() -> None:
    """Save CPU when many requests are open. An interpreter without generations stays as it is."""
    if PYTHONS_THRESHOLDS[2]:
        # With 0, every second collection includes the middle generation. With Python's 10, that
        # would grow to 100,000 objects, and scanning them would stop the loop for 100 ms.
        gc.set_threshold(YOUNG_OBJECTS, 0)
