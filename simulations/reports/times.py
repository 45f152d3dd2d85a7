"""Search sorted times. A report asks once for each step, so a scan would cost their square."""

from bisect import bisect_right
from math import inf
lazy from collections.abc import Sequence

__all__ = ["first_after"]


def first_after(times: Sequence[float], second: float) -> float:
    """Return the first of the sorted `times` that is later than `second`, or infinity."""
    index = bisect_right(times, second)
    return times[index] if index < len(times) else inf
