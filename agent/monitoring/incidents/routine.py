"""Joins the routine changes of one pool into entries: joins, leaves and restarts.

The entry of a rolling restart lasts from the first leave to the last return. A listing for one
member shows that member's own length.

Workers share no entry with other members, because a full ledger drops the entries of workers first.
"""

from math import inf

from agent.monitoring.incidents.entry import MAX_MEMBERS, Entry, identify
from agent.monitoring.incidents.incident import Kind
lazy from agent.monitoring.incidents.ledger import Ledger

__all__ = ["NEAR", "Routine"]

NEAR = 300.0
"""Joins, leaves or restarts that follow each other within this many seconds are one entry."""
MAX_SPAN = 6 * 3600.0
"""Seconds that such an entry covers at most."""


class Routine:
    """Continues the last entry of each kind, also one of an earlier start. Times are Unix times."""

    def __init__(self, pool: str, ledger: Ledger) -> None:
        self._pool, self._ledger = pool, ledger
        entries = (one for one in ledger.entries.values() if one.pool == pool)
        self._latest = {(one.kind, bool(one.is_of_workers)): one for one in entries}

    def left(self, name: str, at: float, *, is_worker: bool) -> None:
        """List a leave."""
        self._list(Kind.LEFT, name, at, is_worker=is_worker)

    def arrived(self, name: str, at: float, *, is_news: bool, is_worker: bool) -> None:
        """Turn the member's recent leave into a restart, or else list a join if it `is_news`."""
        for was_worker in (False, True):
            left = self._last(Kind.LEFT, of_workers=was_worker)
            if left and at - left.members.get(name, -inf) <= NEAR:
                left_at = self._unlist(left, name)
                self._list(Kind.RESTARTED, name, at, left_at, is_worker=was_worker and is_worker)
                return
        if is_news:
            self._list(Kind.JOINED, name, at, is_worker=is_worker)

    def _last(self, kind: Kind, *, of_workers: bool) -> Entry | None:
        """Return the last entry of a kind, unless the ledger has dropped it."""
        entry = self._latest.get((kind, of_workers))
        return entry if entry and entry.number in self._ledger.entries else None

    def _unlist(self, left: Entry, name: str) -> float:
        """Take a member out of an entry of leaves, and return when it left."""
        left_at = left.members.pop(name)
        if left.members:  # they are in the order of their times
            left.start = next(iter(left.members.values()))
            left.end = next(reversed(left.members.values()))
        self._ledger.put(left)
        return left_at

    def _list(
        self, kind: Kind, name: str, at: float, since: float = inf, *, is_worker: bool
    ) -> None:
        """Add a routine change to the last entry of its kind, or begin a new entry."""
        entry = self._last(kind, of_workers=is_worker)
        since = min(since, at)
        if (
            entry is None
            or not 0 < len(entry.members) < MAX_MEMBERS
            or name in entry.members
            or since - (entry.end or 0) > NEAR
            or not 0 <= at - entry.start <= MAX_SPAN
        ):
            key = identify(kind, name, at)
            entry = Entry(key, kind, self._pool, since, at, is_of_workers=is_worker)
            self._latest[kind, is_worker] = entry
        entry.members[name] = round(at, 3)
        if kind is Kind.RESTARTED:
            entry.away[name] = round(at - since, 1)
        entry.start, entry.end = min(entry.start, since), max(entry.end or at, at)
        self._ledger.put(entry)
