"""Holds the events for tags that a client of Serf's RPC may be about to set.

An agent hides an event that asks for tags that it lacks. But tags from ``serf tags`` are lost at a
restart, and the join fetches the events before a script can set them again. So during the feed's
wait for tags, such an event is logged as visible:

    held --> selected    the tags have come; it is an ordinary event from now on
        `--> skipped     the event list, the HTTP feed and the streams leave it out

Handlers wait in their own backlogs, as those of the library do. A configured tag that no client has
ever changed is not waited for: a machine that returns with another value has a new purpose.

The feed and a resumed stream do show a skipped event after a further restart. A library member waits if
it lacks the tag or has another value, so that it can set a tag in steps. Its wait also ends when a later
event for the handler selects the present value of the tag.
"""

import asyncio
from contextlib import contextmanager
lazy from collections.abc import Callable, Iterator

from gossip.consul_events import fired_event
from gossip.events import UserEvent
from gossip.system.waiters import Waiters
lazy from gossip.consul_events import FiredEvent
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.serf.event_log.entries import Entry

__all__ = ["LateTags"]


class LateTags:
    """This start's events that were logged without their tags. `on_skip` gets a skipped one."""

    def __init__(self, feed: EventFeed, on_skip: Callable[[UserEvent], None]) -> None:
        self._feed = feed
        self._on_skip = on_skip
        self._held: set[str | None] = set()  # cursors; both sets grow only during the wait
        self._skipped: set[str | None] = set()
        self._decisions: Waiters[None] = Waiters()
        self._listeners: dict[asyncio.Event, None] = {}  # ordered, for reproducible runs

    @property
    def is_holding(self) -> bool:
        """Whether any entry waits for `decide`."""
        return bool(self._held)

    def hold_next(self, event: FiredEvent) -> bool:
        """Hold the event that is about to be logged, and return True, if tags may still come."""
        if not self._feed.expects_tags_for(event):
            return False
        self._held.add(self._feed.cursor(self._feed.logged + 1))
        return True

    def is_held(self, entry: Entry) -> bool:
        """Whether an entry waits for `decide`."""
        return entry.cursor in self._held

    def held_positions(self) -> list[int]:
        """Return the positions of the entries that wait for `decide`, in any order."""
        return [self._feed.position(cursor or "") or 0 for cursor in self._held]

    def is_skipped(self, entry: Entry) -> bool:
        """Whether an entry was held, and its tags did not come."""
        return entry.cursor in self._skipped

    async def decide(self, logged: UserEvent) -> None:
        """Wait for the tags of a held event, and then select or skip it."""
        event = fired_event(logged)
        position = self._feed.position(logged.cursor or "") or 0
        await self._feed.wait_for_tags(event, position, self._between)
        self._held.discard(logged.cursor)
        if not self._feed.has_tags_for(event, position):
            self._skipped.add(logged.cursor)
            self._on_skip(logged)
        self._decisions.wake(None)
        for listener in self._listeners:
            listener.set()

    @contextmanager
    def waking(self, listener: asyncio.Event) -> Iterator[None]:
        """During the block, set an event whenever entries are released or a held one is decided."""
        self._listeners[listener] = None
        self._feed.listen(listener)
        try:
            yield
        finally:
            self._feed.unlisten(listener)
            del self._listeners[listener]

    async def wait(self, after: str, seconds: float) -> bool:
        """Like `EventFeed.wait`, but a held event is nothing to read yet."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + seconds

        def is_decided() -> bool:
            return not any(map(self.is_held, self._feed.read(after, 1)))

        if not await self._feed.wait(after, seconds):
            return False
        return await self._decisions.until(None, is_decided, deadline - clock())

    def _between(self, after: str, until: int) -> list[FiredEvent]:
        entries = self._feed.read(after, until - (self._feed.position(after) or 0))
        return [fired_event(entry) for entry in entries if isinstance(entry, UserEvent)]
