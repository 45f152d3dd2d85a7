"""Orders the retained events of two histories. It does no I/O.

A *history* begins when a member with an empty table retains an event, and gets a random pool ID.
Within it, Lamport times decide. But machines that start while the pool is out of reach count from 1
again, so between two histories only the time of day can decide. The member that merges them *lifts*
the later event: it raises its Lamport time. The result spreads like any entry.

A lifted event keeps its ID. A member that has run it, or an event that followed it, does not run it
again. Within one history, a wrong clock changes no order.
"""

from heapq import merge
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator, Sequence

lazy from gossip.wire.retained import RetainedEvent

__all__ = ["Stop", "date_for", "interleaved", "joint_id"]

MAX_SKEW = 3600.0
"""Seconds. A date that lies further ahead is plainly wrong, and later events do not inherit it."""
_LAST_ID = "~"
"""Sorts after the ID of any event."""


class Stop(NamedTuple):
    """The Unix time and the Lamport clock at which this member last stopped."""

    at: float
    ltime: int


def joint_id(ours: int, theirs: int) -> int:
    """Return the ID of two merged histories, which is the same in any order of merges.

    It usually differs from both, so a member that has missed the merge is still seen to bring another
    history. All members must compute the same ID, so the formula is part of the wire format.
    """
    return (ours & theirs or 1) if ours and theirs else ours or theirs


def date_for(event: RetainedEvent, held: Iterable[RetainedEvent], now: float) -> float:
    """Return the `fired_at` of a new event. It follows its predecessors even if a clock is wrong."""
    dates = (one.fired_at for one in held if one.name == event.name and one.rank < event.rank)
    return round(max(0.0, now, *(date + 0.001 for date in dates if date < now + MAX_SKEW)), 3)


def interleaved(
    ours: Sequence[RetainedEvent], theirs: Sequence[RetainedEvent], stop: Stop | None = None
) -> Iterator[RetainedEvent]:
    """Yield both sides' entries of the names in `theirs`, lifted where needed. Each keeps its order.

    What they retained after our `stop` is also lifted above the events that we did not retain.
    """
    for name in dict.fromkeys(entry.name for entry in theirs):
        left = {(one.selector, one.id): one for one in ours if one.name == name}
        right = {(one.selector, one.id): one for one in theirs if one.name == name}
        for key in [key for key in left if key in right]:  # either may be lifted, or forgotten
            copies = left[key], right.pop(key)
            kept = max(copies, key=lambda one: (one.forgotten, one))
            left[key] = kept._replace(ltime=max(one.ltime for one in copies))
        sides = (sorted(side.values(), key=lambda one: one.rank) for side in (left, right))
        floor = (0, "")
        for entry in merge(*sides, key=lambda one: (one.fired_at, one.rank)):
            if stop and entry.fired_at > stop.at and (entry.selector, entry.id) in right:
                floor = max(floor, (stop.ltime - 1, _LAST_ID))
            lifted = entry._replace(ltime=floor[0] + 1) if entry.rank < floor else entry
            floor = lifted.rank
            yield lifted
