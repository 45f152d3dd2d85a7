"""Event filters in Serf's syntax: ``member-join,user:deploy``. Handlers also have ``latest:NAME``."""

from dataclasses import dataclass

from gossip.errors import GossipError

__all__ = [
    "MEMBER_EVENTS",
    "QUERY",
    "USER",
    "Filter",
    "FilterError",
    "parse_filters",
    "parse_handler_filters",
]

MEMBER_EVENTS = ("member-join", "member-leave", "member-failed", "member-update", "member-reap")
USER = "user"
QUERY = "query"
LATEST = "latest"
MAX_LATEST = 16
"""Limit on the ``latest`` names of one handler. Its cursor stores an event for each."""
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


def parse_handler_filters(expression: str) -> tuple[list[Filter], tuple[str, ...]]:
    """Return a handler's filters, in which ``latest:NAME`` is ``user:NAME``, and those names.

    Raises:
        FilterError: an event kind is unknown, or ``latest`` lacks a name or has too many.
    """
    parts, names = expression.split(","), []
    for at, part in enumerate(parts):
        kind, _, name = part.partition(":")
        if kind == LATEST:
            parts[at] = f"{USER}:{name}"
            names.append(name)
    if "" in names:
        raise FilterError("the filter 'latest' needs the name of an event, as in latest:deploy")
    if len(names) > MAX_LATEST:
        raise FilterError(f"{len(names)} 'latest' filters exceed the limit of {MAX_LATEST}")
    return parse_filters(",".join(parts), also=(f"{LATEST}:NAME",)), tuple(names)


def parse_filters(expression: str, also: tuple[str, ...] = ()) -> list[Filter]:
    """Parse comma-separated filters. An empty expression matches every event.

    An error message lists `also` among the known filters.

    Raises:
        FilterError: an event kind is unknown.
    """
    filters = []
    for part in (expression or "*").split(","):
        kind, colon, name = part.partition(":")
        if kind not in _KINDS or (colon and kind not in _NAMED):
            known = ", ".join((*MEMBER_EVENTS, "user[:NAME]", "query[:NAME]", "*", *also))
            raise FilterError(f"unknown event {part[:60]!r}: there are {known}")
        filters.append(Filter(kind, name))
    return filters
