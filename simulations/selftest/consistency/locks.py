"""Checks the acquisitions of one lock.

A session can expire at any moment on a slow machine. A worker therefore counts as the holder only
until it sent the last request whose response showed that it still held the lock.
"""

from dataclasses import dataclass
from itertools import combinations
lazy from collections.abc import Iterator, Sequence

__all__ = ["LOCK_DELAY", "Acquisition", "lock_problems"]

LOCK_DELAY = 1.0


@dataclass
class Acquisition:
    """A request for the lock that succeeded or may have. A session has at most one."""

    session: str
    start: float
    end: float
    held_until: float
    is_certain: bool = True
    lock_index: int | None = None
    delay: float = LOCK_DELAY
    """Zero if the holder may have released the lock before its session ended."""


def lock_problems(history: Sequence[Acquisition], final_index: int) -> Iterator[str]:
    """Describe each violation. `final_index` is the LockIndex after all requests."""
    certain = [one for one in history if one.is_certain]
    for a, b in combinations(certain, 2):
        if a.held_until > b.end and b.held_until > a.end:
            yield f"two holders: {a} and {b}"
        elif a.held_until + a.delay > b.end and b.held_until + b.delay > a.end:
            yield f"acquired inside a lock delay: {a} and {b}"
        if a.lock_index is not None and a.lock_index == b.lock_index:
            yield f"LockIndex is repeated: {a} and {b}"
    for one in certain:
        low = 1 + sum(other.end < one.start for other in certain)
        high = sum(other.start <= one.end for other in history)
        if one.lock_index is not None and not low <= one.lock_index <= high:
            yield f"LockIndex is not between {low} and {high}: {one}"
    if not len(certain) <= final_index <= len(history):
        yield f"LockIndex is {final_index} after {len(certain)} to {len(history)} acquisitions"
