"""Lists the failures that a restarted agent only heard of, and that ended before they got an entry.

Example: a restarts while b fails. The pool tells a of that failure, which then waits up to 50 s for the
rest of a partition. If b returns meanwhile, its witnesses send the notifications. So a tells no
listener, but its history must still have the failure.
"""

from math import inf
from typing import NamedTuple

from agent.monitoring.incidents.entry import MAX_MEMBERS, Entry
from agent.monitoring.incidents.incident import Ending, Kind
from agent.monitoring.incidents.open_entries import MAX_EVIDENCE, groups
lazy from agent.monitoring.incidents.open_entries import OpenEntries
lazy from gossip.swim.evidence import Change

__all__ = ["Hearsay", "list_hearsay"]

_OUTAGES = frozenset({Kind.FAILED, Kind.MISSING, Kind.PARTITION, Kind.FLAPPING, Kind.DATACENTER})


class Hearsay(NamedTuple):
    """An old failure that is over. `ended_at` is monotonic."""

    failure: "Change"
    ended_at: float
    ending: Ending
    is_end_seen: bool


def list_hearsay(found: list[Hearsay], pool: str, entries: OpenEntries) -> None:
    """Add ended entries, except for the failures that the history has already."""
    known_until: dict[str, float] = {}
    for entry in entries.ledger.entries.values():
        if entry.pool == pool and entry.kind in _OUTAGES:
            for name in entry.members:
                end = entry.ends.get(name, entry.end) or inf
                known_until[name] = max(end, known_until.get(name, end))
    news = [
        one
        for one in found
        if entries.wall_time(one.failure.at) > known_until.get(one.failure.member, -inf)
    ]
    for group in groups(news[:MAX_MEMBERS]):
        entries.ledger.put(_entry_of(group, pool, entries))


def _entry_of(group: list[Hearsay], pool: str, entries: OpenEntries) -> Entry:
    def wall(at: float) -> float:
        return round(entries.wall_time(at), 3)

    first = min((one.failure.member, one.failure.incarnation) for one in group)
    by_name = {one.failure.member: one for one in group}
    last = max(group, key=lambda one: one.ended_at)
    return Entry(
        entries.identify(Kind.FAILED, *first),
        Kind.FAILED,
        pool,
        wall(min(one.failure.at for one in group)),
        wall(last.ended_at),
        members={name: wall(one.failure.at) for name, one in by_name.items()},
        evidence=[one.failure for one in group[:MAX_EVIDENCE]],
        is_end_unseen=not last.is_end_seen,
        gone={name: one.ending for name, one in by_name.items() if one.ending != Ending.RETURNED},
        ending=max((one.ending for one in group), key=list(Ending).index),
        ends={name: wall(one.ended_at) for name, one in by_name.items()},
        unseen_ends=[name for name, one in by_name.items() if not one.is_end_seen],
    )
