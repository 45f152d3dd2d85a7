"""Each member's own part in an incident: its start, its end and its cause.

Example: a, b and c each crash for 7 s, 30 s apart. Their entry lasts 67 s, and has three spans of 7 s.
A member that returns and fails again while its entry is open has one span, which covers both times.
"""

lazy from collections.abc import Mapping

from agent.monitoring.conclusions import unseen_since_restart
from agent.monitoring.incidents.incident import Kind, Span
from gossip.stories import brief_cause
lazy from agent.monitoring.incidents.entry import Entry
lazy from gossip.swim.evidence import Change

__all__ = ["cause_of", "spans_of"]


def cause_of(change: Change, successor: str = "") -> str:
    """Say in a few words why a member failed. Only `successor` can name another member."""
    if unseen_since_restart(change, change.incarnation) and not change.probe:
        return "it was not seen after the pool restarted"
    return brief_cause(change, successor=successor)


def spans_of(entry: Entry, now: float) -> list[Span]:
    """Return the spans of an incident's members, in the order of their starts."""
    if not entry.kind.is_incident:
        return []
    if entry.side or entry.kind is Kind.DATACENTER:
        # A side is cut off as a whole, and a datacenter is lost only while all its servers are.
        names = sorted(entry.side or entry.members)
        return [Span(name, entry.start, entry.end, not entry.is_end_unseen) for name in names]
    causes = entry.causes | {one.member: cause_of(one, entry.subject) for one in entry.evidence}
    unseen_ends = set(entry.unseen_ends)
    spans = []
    starts: Mapping[str, object] = entry.members  # a record with an odd time is still served
    for name, at in starts.items():
        start = at if isinstance(at, int | float) else entry.start
        is_seen = name not in unseen_ends
        if name in entry.down:
            end = None
        elif name in entry.ends:
            end = max(start, entry.ends[name])
        elif entry.end is not None:
            end = max(start, entry.end)
            is_seen = is_seen and not entry.is_end_unseen
        else:  # release 0.9.9 stored only that the member is no longer down
            end = max(start, now)
        spans.append(Span(name, start, end, end is None or is_seen, causes.get(name, "")))
    return sorted(spans, key=lambda one: (one.start, one.member))
