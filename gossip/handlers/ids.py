"""Finds the logged events that have a given ID, so that a retry is neither fired nor delivered."""

from functools import lru_cache
from itertools import islice
from uuid import UUID, uuid5
lazy from collections.abc import Iterable

from gossip.consul_events import id_of
from gossip.events import UserEvent
lazy from gossip.delivery.event_feed import EventFeed

__all__ = ["MAX_PARTS", "KnownIds", "part_id", "part_ids"]

MIN_GENERATION = 1024
"""Hashes that a generation holds at least."""
MAX_PARTS = 256
"""Events that one selection of members may need. The receipts of all are collected at once."""


def part_id(ident: str, part: str) -> str:
    """Derive the ID of a part. A retry, also by a later release, must get the same one."""
    return str(uuid5(UUID(ident), part))


@lru_cache(maxsize=16)
def part_ids(ident: str) -> frozenset[str]:
    """Return the IDs of all further events that one selection of members may have needed."""
    return frozenset(part_id(ident, str(number)) for number in range(1, MAX_PARTS))


class KnownIds:
    """Searches a log by name and ID. An index of the IDs' hashes spares nearly every search.

    The index is a cache, which each search brings up to date from the log. It has two generations.
    The older one is dropped when the newer covers the whole log.
    """

    def __init__(self, feed: EventFeed) -> None:
        self._feed = feed
        self._older: dict[int, bool] = {}  # whether the hash has come more than once
        self._newer: dict[int, bool] = {}
        self._indexed = 0  # `EventFeed.appended` at the last search

    def is_repeat(self, received: UserEvent) -> bool:
        """Whether the log already has the name and ID of an event that is about to be delivered.

        A copy that was reported as missed does not count, so that a retry makes up for it.
        """
        ident = id_of(received)
        return ident is not None and not all(
            map(self._feed.is_reported_missed, self.copies(received.name, ident))
        )

    def copies(self, name: str, ident: bytes) -> Iterable[UserEvent]:
        """Return the logged events with this prefixed name and ID, newest first."""
        self._update_index()
        if (key := hash(ident)) not in self._newer and key not in self._older:
            return ()
        found = (e for e in self._feed.events() if e.name == name and id_of(e) == ident)
        return found if self._newer.get(key) or self._older.get(key) else islice(found, 1)

    def first_copy(self, logged: UserEvent) -> UserEvent:
        """Return the oldest visible event with the name and ID of a logged one."""
        if ident := id_of(logged):
            self._update_index()
            if self._newer.get(key := hash(ident)) or self._older.get(key):
                visible = (one for one in self.copies(logged.name, ident) if one.cursor)
                return [logged, *visible][-1]
        return logged

    def _update_index(self) -> None:
        feed, appended = self._feed, self._feed.appended
        if len(self._newer) > MIN_GENERATION and len(self._newer) > feed.size:
            self._older, self._newer = self._newer, {}
        for entry in feed.newest(appended - self._indexed):
            if type(entry) is UserEvent and (ident := id_of(entry)):
                key = hash(ident)
                self._newer[key] = key in self._newer or key in self._older
        self._indexed = appended

    def visible_copy(self, hidden: UserEvent) -> UserEvent | None:
        """Return the event that readers got instead of a hidden one, if the log still has it."""
        if ident := id_of(hidden):
            copies = self.copies(hidden.name, ident)
        else:  # a plain event that first came without its stamp
            key = hidden.ltime, hidden.name, hidden.payload
            copies = (e for e in self._feed.events() if (e.ltime, e.name, e.payload) == key)
        return next((copy for copy in copies if copy.cursor is not None), None)
