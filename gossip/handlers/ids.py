"""Finds the logged events that have a given ID, so that a retry is neither fired nor delivered.

A request that selects many members is sent in *parts*, whose IDs derive from the request's. An agent
that lacks them selects again for a retry, and may then put a member into another part:

    the first request    part 0: w, x    part 1: y, z
    the retry            part 0: a, b    part 1: c, d    part 2: w, x    part 3: y, z

Part 2 has a new ID, but W must not run it. Every member logs all parts, and part 0 has the request's
own ID and comes first. So W sees that ID repeat, and from then on recognizes the request's parts.
"""

from functools import lru_cache
from itertools import islice
from uuid import UUID, uuid5
lazy from collections.abc import Callable, Iterable

from gossip.consul_events import id_of
from gossip.events import UserEvent
lazy from gossip.delivery.event_feed import EventFeed

__all__ = ["MAX_PARTS", "KnownIds", "part_id", "part_ids"]

MIN_GENERATION = 1024
"""Hashes that a generation holds at least."""
MAX_PARTS = 256
"""Events that one selection of members may need. The receipts of all are collected at once."""
MAX_RETRIED = 16 * MAX_PARTS
"""IDs of retried requests and their parts that are remembered. The oldest are dropped."""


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
        self._retried: dict[bytes, tuple[str, int]] = {}  # the request's ID, and the part's number
        self._indexed = 0  # `EventFeed.appended` at the last search

    def is_repeat(self, received: UserEvent) -> bool:
        """Whether the log already has the name and ID of an event that is about to be delivered.

        A copy that was reported as missed does not count, so that a retry makes up for it.
        """
        ident = id_of(received)
        return ident is not None and not all(
            map(self._feed.is_reported_missed, self.copies(received.name, ident))
        )

    def earlier_part(
        self, event: UserEvent, selects: Callable[[UserEvent], bool] = lambda _: True
    ) -> UserEvent | None:
        """Return the first visible part of an event's request that `selects` this member.

        That may be the event itself. Return None if there is none, or the request was not retried.
        """
        self._update_index()
        if not self._retried or (found := self._retried.get(id_of(event) or b"")) is None:
            return None
        request = found[0]
        wanted = {ident.encode() for ident in (request, *part_ids(request))}
        first_copies: dict[bytes | None, UserEvent] = {}
        for one in self._feed.events():  # newest first
            if one.name == event.name and one.cursor and (ident := id_of(one)) in wanted:
                first_copies.pop(ident, None)
                first_copies[ident] = one
        return next(filter(selects, reversed(first_copies.values())), None)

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
                is_repeat = self._newer[key] = key in self._newer or key in self._older
                if is_repeat or ident in self._retried:
                    self._expect_next_part(ident)
        self._indexed = appended

    def _expect_next_part(self, ident: bytes) -> None:
        """Follow a retried request part by part. All 256 IDs at once would make a repeat costly."""
        request, number = self._retried.get(ident) or (ident.decode("ascii", "replace"), 0)
        try:
            following = part_id(request, str(number + 1))
        except ValueError:  # it is no UUID, so the event is damaged
            return
        self._retried[ident] = request, number
        self._retried[following.encode()] = request, number + 1
        while len(self._retried) > MAX_RETRIED:
            del self._retried[next(iter(self._retried))]

    def visible_copy(self, hidden: UserEvent) -> UserEvent | None:
        """Return the event that readers got instead of a hidden one, if the log still has it."""
        if ident := id_of(hidden):
            copies = self.copies(hidden.name, ident)
        else:  # a plain event that first came without its stamp
            key = hidden.ltime, hidden.name, hidden.payload
            copies = (e for e in self._feed.events() if (e.ltime, e.name, e.payload) == key)
        visible = next((copy for copy in copies if copy.cursor is not None), None)
        return visible or self.earlier_part(hidden)
