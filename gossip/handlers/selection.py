"""Finds the events in the log that are meant for one watch or event handler."""

from collections import deque
from typing import NamedTuple
lazy from collections.abc import Callable, Iterator

from gossip.consul_events import fired_event
from gossip.events import UserEvent
lazy from gossip.consul_events import FiredEvent
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.handlers.cursors import ReaderState
lazy from gossip.wire.retained import EventSelector

type Accepts = Callable[[UserEvent], bool]

__all__ = ["Selection", "Taken", "count_unfinished"]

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
    """

    def __init__(
        self, feed: EventFeed, names: tuple[str, ...], accepts: Accepts | None = None
    ) -> None:
        self.names = names
        self.accepts = accepts
        self._feed = feed
        self._former: deque[tuple[int, tuple[str, ...]]] = deque(maxlen=MAX_FORMER)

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
        is_wanted = all("" in names or event.name in names for names in self._since(position))
        return Taken(position, event, logged) if is_wanted else None

    def was_wanted(self, position: int, name: str) -> bool:
        """Whether an event was for the handler when it was logged."""
        names = self._since(position)[0]
        return "" in names or name in names

    def between(self, after: str, until: int) -> Iterator[Taken]:
        """Yield the handler's events that the log still has, from a cursor to a position."""
        start = self._feed.position(after)
        for entry in self._feed.read(after, until - start) if start is not None else ():
            position = self._feed.position(entry.cursor or "") or 0
            if isinstance(entry, UserEvent) and position <= until:
                yield from filter(None, [self.wanted(position, entry)])

    def _since(self, position: int) -> list[tuple[str, ...]]:
        return [*(names for until, names in self._former if until >= position), self.names]


def count_unfinished(feed: EventFeed, saved: ReaderState) -> int:
    """Return the events that a reader of an earlier start has left unfinished."""
    selection = Selection(feed, saved.names or ("",))
    start = feed.position(feed.start) or 0
    waiting = sum(1 for _ in selection.between(saved.after, start)) if saved.after else 0
    return saved.running + saved.delayed + waiting
