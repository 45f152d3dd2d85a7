"""Event filters in Serf's syntax: ``member-join,user:deploy``."""

from __future__ import annotations

from dataclasses import dataclass

from gossip.errors import GossipError

__all__ = ["MEMBER_EVENTS", "QUERY", "USER", "Filter", "FilterError", "parse_filters"]

MEMBER_EVENTS = ("member-join", "member-leave", "member-failed", "member-update", "member-reap")
USER = "user"
QUERY = "query"
_NAMED = (USER, QUERY)
_KINDS = (*MEMBER_EVENTS, *_NAMED, "*")


class FilterError(GossipError, ValueError):
    """A filter names an event that Serf does not have."""


@dataclass(slots=True, frozen=True)
class Filter:
    """Selects events by kind (``*`` for any) and by name (empty for any)."""

    kind: str
    name: str = ""

    def takes(self, kind: str, name: str) -> bool:
        """Whether an event matches."""
        return self.kind == "*" or (self.kind == kind and self.name in {"", name})


def parse_filters(expression: str) -> list[Filter]:
    """Parse comma-separated filters. An empty expression matches every event.

    Raises:
        FilterError: an event kind is unknown.
    """
    filters = []
    for part in (expression or "*").split(","):
        kind, colon, name = part.partition(":")
        if kind not in _KINDS or (colon and kind not in _NAMED):
            known = ", ".join((*MEMBER_EVENTS, "user[:NAME]", "query[:NAME]", "*"))
            raise FilterError(f"unknown event {part[:60]!r}: there are {known}")
        filters.append(Filter(kind, name))
    return filters
