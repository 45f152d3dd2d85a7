"""Finds the logged events that have a given ID, so that a retry is neither fired nor delivered."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.consul_events import id_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from gossip.api.event_feed import EventFeed
    from gossip.events import UserEvent

__all__ = ["KnownIds"]

MIN_GENERATION = 1024
"""Hashes that a generation holds at least."""


class KnownIds:
    """Searches a log by name and ID. The log decides; hashes spare nearly every search.

    The hashes form two generations. The older one is dropped when the newer covers the whole log.
    """

    def __init__(self, feed: EventFeed) -> None:
        self._feed = feed
        self._older: set[int] | None = None  # filled at first use, from the log of earlier starts
        self._newer: set[int] = set()

    def is_repeat(self, received: UserEvent) -> bool:
        """Note an event that is about to be logged. Return whether the log has its name and ID."""
        if (ident := id_of(received)) is None:
            return False
        is_known = any(True for _ in self.copies(received.name, ident))
        if len(self._newer) > max(self._feed.size, MIN_GENERATION):
            self._older, self._newer = self._newer, set()
        self._newer.add(hash(ident))
        return is_known

    def copies(self, name: str, ident: bytes) -> Iterator[UserEvent]:
        """Yield the logged events with this prefixed name and ID, newest first."""
        if self._older is None:
            self._older = {hash(id_of(event)) for event in self._feed.events()}
        if (key := hash(ident)) in self._newer or key in self._older:
            yield from (e for e in self._feed.events() if e.name == name and id_of(e) == ident)

    def delivered_copy(self, hidden: UserEvent) -> UserEvent | None:
        """Return the event that readers got instead of a hidden one, if the log still has it."""
        if ident := id_of(hidden):
            copies = self.copies(hidden.name, ident)
        else:  # a plain event that first came without its stamp
            key = hidden.ltime, hidden.name, hidden.payload
            copies = (e for e in self._feed.events() if (e.ltime, e.name, e.payload) == key)
        return next((copy for copy in copies if copy.cursor is not None), None)
