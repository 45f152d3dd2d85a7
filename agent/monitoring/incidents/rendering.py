"""Narrows one entry to what a reader may see, and renders it as JSON data."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
lazy from collections.abc import Callable

from agent.decode import DecodeError
from agent.monitoring.incidents.entry import Entry, identify
from agent.monitoring.incidents.incident import Ending, Incident, Kind, Span
from agent.monitoring.listed_servers import redacted
from gossip.stories import HIDDEN, redact
lazy from agent.decode import Body

__all__ = ["has_member", "narrowed", "parse_rendered", "render", "timestamp"]

_LISTED_WITHOUT_MEMBERS = frozenset({Kind.NOT_SEEN, Kind.LEADERLESS, Kind.DATACENTER, Kind.SKIPPED})


def render(incident: Incident) -> dict[str, Any]:
    """Return an entry as JSON data."""
    return {
        "ID": incident.id,
        "Kind": incident.kind.value,
        "Incident": incident.kind.is_incident,
        "Pool": incident.pool,
        "Members": list(incident.members),
        "Start": timestamp(incident.start),
        "End": None if incident.end is None else timestamp(incident.end),
        "Ending": incident.ending,
        "Unreachable": list(incident.unreachable),
        "Text": incident.text,
        "Reason": incident.reason,
        "Next": incident.next,
        "Spans": list(map(_render_span, incident.spans)),
    }


def _render_span(span: Span) -> dict[str, Any]:
    return {
        "Member": span.member,
        "Start": timestamp(span.start),
        "End": None if span.end is None else timestamp(span.end),
        "EndSeen": span.is_end_seen,
        "Cause": span.cause,
    }


def parse_rendered(body: Body) -> Incident:
    """Read what another agent has made with `render`. Raises `DecodeError`."""
    end, ending = body.text("End"), body.text("Ending")
    try:
        return Incident(
            body.text("ID"),
            Kind(body.text("Kind")),
            body.text("Pool"),
            body.texts("Members"),
            _unix_time(body.text("Start")),
            _unix_time(end) if end else None,
            body.text("Text"),
            body.text("Reason"),
            body.text("Next"),
            ending=Ending(ending) if ending else None,
            unreachable=body.texts("Unreachable"),
            spans=tuple(map(_parse_span, body.objects("Spans"))),
        )
    except ValueError, OverflowError:
        raise DecodeError("an entry of the history is malformed") from None


def _parse_span(body: Body) -> Span:
    end = body.text("End")
    return Span(
        body.text("Member"),
        _unix_time(body.text("Start")),
        _unix_time(end) if end else None,
        body.truth("EndSeen"),
        body.text("Cause"),
    )


def _unix_time(text: str) -> float:
    return datetime.fromisoformat(text).astimezone(UTC).timestamp()


def timestamp(at: float) -> str:
    """Return a Unix time in RFC 3339."""
    moment = datetime.fromtimestamp(round(at, 3), UTC)  # as the times of members are stored
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def has_member(entry: Entry, member: str, shows: Callable[[str], bool] | None) -> bool:
    """Tell whether an entry concerns a member that the reader may see."""
    is_concerned = member in entry.members or member in entry.side
    return is_concerned and (shows is None or shows(member))


def narrowed(entry: Entry, shows: Callable[[str], bool] | None, member: str) -> list[Entry]:
    """Return a copy without hidden members, or nothing if it has no others."""
    if entry.is_lockout:
        return _narrowed_lockout(entry, shows)
    members = {name: entry.members[name] for name in filter(shows, entry.members)}
    if not members and entry.kind not in _LISTED_WITHOUT_MEMBERS:
        return []
    copy = replace(entry, members=members, down=entry.down & members.keys())
    copy.unseen_ends = _unseen_ends(entry)
    if member and members and not entry.kind.is_incident:
        copy.members = {member: members[member]}
        if len(entry.members) > 1:
            copy.end = members[member]
            copy.start = copy.end - entry.away.get(member, 0)
    evidence = [one for one in entry.evidence if one.member in members]
    copy.evidence = sorted(evidence, key=lambda one: one.member != member)
    if shows is not None:
        copy.evidence = [redact(one, shows) for one in copy.evidence]
        copy.gone = {name: entry.gone[name] for name in filter(shows, entry.gone)}
        copy.left_behind = list(filter(shows, entry.left_behind))
        copy.servers = redacted(entry.servers, shows)
        # The reason of a refusal names members, but its step does not.
        copy.lockout = ("Its join was refused.", entry.lockout[1]) if entry.lockout else None
        if entry.side:
            copy.side = list(filter(shows, entry.side)) or [HIDDEN]
        if entry.kind is Kind.FAILED and entry.subject and not shows(entry.subject):
            copy.subject = HIDDEN
        whole = len(entry.members), entry.side, entry.left_behind
        is_partial = (len(members), copy.side, copy.left_behind) != whole
        # A guess of a hidden name could be checked against the ID. That of a skip has no member's.
        if (is_partial or not members) and entry.kind is not Kind.SKIPPED:
            copy.id = identify(entry.kind, entry.number, entry.start)
        if entry.kind is Kind.PARTITION or (is_partial and entry.kind is not Kind.MISSING):
            copy.count = 0
    return [copy]


def _unseen_ends(entry: Entry) -> list[str]:
    """Add the members that have only the end of their group. The copy may no longer be a group."""
    if len(entry.members) < 2 or not entry.kind.is_incident:
        return entry.unseen_ends
    return [*entry.unseen_ends, *(entry.members.keys() - entry.ends.keys())]


def _narrowed_lockout(entry: Entry, shows: Callable[[str], bool] | None) -> list[Entry]:
    """Its reason may name members and their addresses, so only a reader of all gets that."""
    if shows is None:
        return [replace(entry)]
    return [replace(entry, lockout=None)] if all(map(shows, entry.side)) else []
