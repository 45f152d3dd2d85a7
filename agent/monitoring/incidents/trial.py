"""Tries a stored record the way the start and the readers use it. One that raises is damaged.

A right checksum does not prove right values, because a faulty release may have written them. A check
of each type would also drop records that can be served, such as one with an odd value that no text uses.

The trial is that of a reader who may see all names, while no member changes.
"""

import json
from dataclasses import replace

from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.rendering import has_member, narrowed, render, timestamp
from agent.monitoring.incidents.spans import spans_of
from agent.monitoring.incidents.wording import describe
lazy from agent.monitoring.incidents.entry import Entry, Horizon, Mark

__all__ = ["try_entry", "try_horizon", "try_mark", "try_reply"]


def try_entry(entry: Entry) -> None:
    """Raise if the entry would stop the start or fail a listing."""
    if not isinstance(entry.number, int | float):
        raise TypeError("the ledger cannot count on from its number")
    if entry.kind is Kind.LEFT and not entry.members:
        return  # the ledger drops it
    if entry.end is None:
        entry = _resumed(entry)
    if not isinstance(entry.end or 0, int | float):
        raise TypeError("the ledger cannot expire it")
    if entry.kind is not Kind.NOT_SEEN:
        has_member(entry, "", None)
    if not entry.is_covered and (entry.end is None or entry.end >= 0):
        for copy in narrowed(entry, None, ""):
            _try_listing(copy)


def _resumed(entry: Entry) -> Entry:
    """Return an open entry as the start leaves it. That looks it up by its pool and its subject."""
    if entry.kind is not Kind.IMPAIRED:
        hash(entry.pool)
    if entry.kind is Kind.UNHEALTHY:
        hash(entry.subject)
    if entry.kind in {Kind.IMPAIRED, Kind.NOT_SEEN}:
        return replace(entry, end=max(entry.start, 0))
    if entry.kind.is_incident:
        describe(entry, "", entry.start)  # receivers hear of it even if it is not listed
    return entry


def _try_listing(entry: Entry) -> None:
    spans = tuple(spans_of(entry, entry.start))
    try_reply(render(replace(describe(entry, "", entry.start), spans=spans)))
    # The rest concerns a listing for one member.
    if entry.kind is Kind.NOT_SEEN and entry.members:
        raise ValueError("a gap concerns all members")
    if len(entry.members) > 1 and not entry.kind.is_incident:
        for name, at in entry.members.items():
            timestamp(at)
            timestamp(at - entry.away.get(name, 0))


def try_mark(mark: Mark) -> None:
    """Raise if the mark would stop the start or fail a listing."""
    hash(mark.name)
    sum(map(len, mark.tokens))
    if mark.at // 60 >= 0:
        try_reply([mark, timestamp(mark.at)])


def try_horizon(horizon: Horizon) -> None:
    """Raise if the horizon would fail a listing."""
    if not isinstance(horizon.entries, int | float):
        raise TypeError("it has no time")
    timestamp(max(0, horizon.marks))


def try_reply(data: object) -> None:
    """Raise if a text has a surrogate that stands for no byte, which no name or ID can have."""
    json.dumps(data, ensure_ascii=False).encode("utf-8", "surrogateescape")
