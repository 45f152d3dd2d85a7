"""Finds the events in the log that are meant for one watch or event handler."""

from collections import deque
from typing import NamedTuple
lazy from collections.abc import Callable, Collection, Iterator

from gossip.consul_events import fired_event
from gossip.events import UserEvent
from gossip.serf.event_log.latest import key_of
lazy from gossip.consul_events import FiredEvent
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.handlers.cursors import Floors, ReaderState
lazy from gossip.wire.retained import EventSelector

type Accepts = Callable[[UserEvent], bool]

__all__ = ["Selection", "Taken", "count_unfinished", "takes"]

MAX_FORMER = 16
"""Earlier filters of an edited handler that are kept."""


class Taken(NamedTuple):
    """An event for a handler. `position` counts the log's entries up to and including it.

    Only a retained event has a `selector`, which says more than the event's own filters.
    """

    position: int
    event: FiredEvent
    logged: UserEvent
    selector: EventSelector | None = None

    @property
    def is_retained(self) -> bool:
        """Whether it comes from the retained events. `position` is then where the reader stands."""
        return self.logged.cursor is None


class Selection:
    """A filter by `names`, among which an empty one stands for all.

    An event that was logged before an edit must pass the old filter and the new one. If the feed
    does not hide damaged events, repeats and those for other members, `accepts` must reject them.
    A handler that has inherited events also has floors; see `gossip.handlers.inheritance`.
    """

    def __init__(
        self, feed: EventFeed, names: tuple[str, ...], accepts: Accepts | None = None
    ) -> None:
        self.names = names
        self.accepts = accepts
        self._feed = feed
        self._former: deque[tuple[int, tuple[str, ...]]] = deque(maxlen=MAX_FORMER)
        self._floors: dict[str, int] = {}
        self._highest_floor = 0

    def restore_floors(self, floors: Floors, end: int) -> None:
        """Use stored floors. One that the log has lost becomes `end`, the log's end since that loss."""
        for key, cursor in floors:
            position = self._feed.position(cursor)
            self._floors[key] = end if position is None else position
        self._highest_floor = max(self._floors.values(), default=0)

    def floors_after(self, position: int) -> Floors:
        """Return the floors to store for a reader that needs nothing up to a position."""
        if position >= self._highest_floor:
            return ()
        return tuple((key, self._feed.cursor(floor)) for key, floor in self._floors.items())

    def change(self, names: tuple[str, ...], until: int) -> None:
        """Use other names. `until` is the position of the last entry before the edit."""
        self._former.append((until, self.names))
        self.names = names

    def wanted(self, position: int, logged: UserEvent) -> Taken | None:
        """Return an event if it is for the handler, and for this member's tags."""
        taken = self.named(position, logged)
        return taken if taken and self._feed.has_tags_for(taken.event, position) else None

    def named(self, position: int, logged: UserEvent) -> Taken | None:
        """Return an event if it is for the handler, whatever this member's tags are."""
        if self.accepts and not self.accepts(logged):
            return None
        event = fired_event(logged)
        if self._is_below_floor(position, event.name):
            return None
        is_wanted = all(takes(names, event.name) for names in self._since(position))
        return Taken(position, event, logged) if is_wanted else None

    def was_wanted(self, position: int, name: str) -> bool:
        """Whether an event was for the handler when it was logged."""
        return takes(self._since(position)[0], name) and not self._is_below_floor(position, name)

    def between(self, after: str, until: int) -> Iterator[Taken]:
        """Yield the handler's events that the log still has, from a cursor to a position."""
        for taken in self.named_between(after, until):
            if self._feed.has_tags_for(taken.event, taken.position):
                yield taken

    def named_between(self, after: str, until: int) -> Iterator[Taken]:
        """Like `between`, whatever this member's tags are."""
        start = self._feed.position(after)
        for entry in self._feed.read(after, until - start) if start is not None else ():
            position = self._feed.position(entry.cursor or "") or 0
            if isinstance(entry, UserEvent) and position <= until:
                yield from filter(None, [self.named(position, entry)])

    def _is_below_floor(self, position: int, name: str) -> bool:
        if position > self._highest_floor:
            return False
        return position <= self._floors.get(key_of(name), self._floors.get(key_of(""), 0))

    def _since(self, position: int) -> list[tuple[str, ...]]:
        return [*(names for until, names in self._former if until >= position), self.names]


def takes(names: Collection[str], name: str) -> bool:
    """Whether a filter selects a name."""
    return "" in names or name in names


def count_unfinished(feed: EventFeed, saved: ReaderState) -> int:
    """Return the events that a reader of an earlier start has left unfinished."""
    selection = Selection(feed, saved.names or ("",))
    start = feed.position(feed.start) or 0
    selection.restore_floors(saved.floors, start)
    waiting = sum(1 for _ in selection.between(saved.after, start)) if saved.after else 0
    return saved.running + saved.delayed + waiting
