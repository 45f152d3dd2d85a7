"""Float arithmetic with a fixed order of operations, on which seeds and flight records depend."""

from __future__ import annotations

from functools import reduce
from operator import add
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

__all__ = ["plain_sum"]


def plain_sum(numbers: Iterable[float]) -> float:
    """Add from left to right, and round after each addition.

    The built-in `sum` compensates for rounding, which would change a seed's history and a replay.
    """
    return reduce(add, numbers, 0.0)
