"""Float arithmetic with a fixed order of operations, on which seeds and flight records depend."""

from functools import reduce
from operator import add
lazy from collections.abc import Iterable

__all__ = ["plain_sum"]


def plain_sum(numbers: Iterable[float]) -> float:
    """Add from left to right, and round after each addition.

    The built-in `sum` compensates for rounding, which would change a seed's history and a replay.
    """
    return reduce(add, numbers, 0.0)
