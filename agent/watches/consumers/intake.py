"""Reads each new entry of the log once, and offers it to all consumers.

It keeps up with the log even while every consumer is stopped. So each consumer knows the positions
of its own events, and the expiry of other events is no loss to it.
"""

import asyncio
from collections import OrderedDict, deque
from dataclasses import dataclass
from typing import Protocol
lazy from collections.abc import Collection

from gossip.consul_events import fired_event, name_of
from gossip.events import UserEvent
from gossip.system.machine import machine_of
lazy from gossip.consul_events import FiredEvent
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.serf.event_log.entries import Entry

__all__ = ["Intake", "Waiting"]

PAGE = 256
"""Entries that are read before other tasks get a turn."""
MAX_UNREAD = 65536
"""Names of unread events that are kept. If a further one expires unread, all consumers lose it."""


@dataclass(slots=True)
class Waiting:
    """An entry that waits for some consumers, which share this object.

    Attributes:
        name: the event's name, or None for a report of lost events.
        arrived_at: on the loop's clock.
        next: the next event of this name that waits for any consumer.
    """

    position: int
    entry: "Entry"
    name: str | None
    arrived_at: float
    is_of_rollout: bool = False
    next: Waiting | None = None


class Taker(Protocol):
    """What the intake needs of a consumer."""

    def wants(self, position: int, name: str | None) -> bool:
        """Whether an entry is for it. Without a name, the entry may concern any consumer."""

    def add(self, waiting: Waiting) -> None:
        """Let an entry wait."""

    def skip(self, position: int, name: str) -> None:
        """Pass over an event that asks for tags which this member lacks."""

    def lose(self, count: int | None, until: int) -> None:
        """Note that entries up to a position have expired."""

    def follow(self, position: int) -> None:
        """Note that the entries up to a position have been offered."""


class Intake:
    """Offers the entries after a `position` to the `takers`, until `close`. Those may change.

    Attributes:
        position: the entries up to here have been offered.
    """

    def __init__(self, feed: EventFeed, takers: Collection[Taker], position: int) -> None:
        self.position = position
        self._feed = feed
        self._takers = takers
        self._clock = asyncio.get_running_loop().time
        self._wake = asyncio.Event()
        self._newest: OrderedDict[str, Waiting] = OrderedDict()  # by name, the oldest first
        self._unread: deque[tuple[int, str | None]] = deque(maxlen=MAX_UNREAD)
        self._held: FiredEvent | None = None  # the next event, if it waits for this member's tags
        self._decided = 0  # the position of the last event that has waited so
        self._arrivals = self._earlier_arrivals()
        feed.on_shown = self._note_name
        feed.listen(self._wake)

    def close(self) -> None:
        """Stop following the log. The owner cancels `run`."""
        self._feed.on_shown = None
        self._feed.unlisten(self._wake)

    async def run(self) -> None:
        """Offer new entries until cancelled."""
        while True:
            self._wake.clear()
            await self.catch_up()
            if self._held is not None:
                position = self.position + 1
                await self._feed.wait_for_tags(self._held, position, self._between)
                self._decided = position
            elif self.position >= self._feed.end_position:
                await self._wake.wait()

    async def catch_up(self) -> None:
        """Offer the entries that the log has now, unless one waits for tags."""
        end = self._feed.end_position
        while self._offer_page() and self.position < end:  # noqa: ASYNC110 - it gives others a turn
            await asyncio.sleep(0)

    def _offer_page(self) -> bool:
        """Offer the next entries. Return False if one waits for tags."""
        feed = self._feed
        self._held = None
        if self.position < feed.first:
            self._pass_expired(feed.first)
        for entry in feed.read(feed.cursor(self.position), PAGE):
            if not self._offer(self.position + 1, entry):
                break
            self.position += 1
        for taker in self._takers:
            taker.follow(self.position)
        while self._unread and self._unread[0][0] <= self.position:
            self._unread.popleft()
        while self._newest and next(iter(self._newest.values())).position <= feed.first:
            self._newest.popitem(last=False)
        return self._held is None

    def _offer(self, position: int, entry: Entry) -> bool:
        """Offer one entry. Return False if it must wait for tags first."""
        name = name_of(entry) if isinstance(entry, UserEvent) else None
        takers = [taker for taker in self._takers if taker.wants(position, name)]
        waiting = Waiting(position, entry, name, self._arrivals.pop(position, self._clock()))
        if takers and isinstance(entry, UserEvent):
            event = fired_event(entry)
            if not self._feed.has_tags_for(event, position):
                if position > self._decided and self._feed.expects_tags_for(event):
                    self._held = event
                    return False
                for taker in takers:
                    taker.skip(position, event.name)
                return True
            waiting.is_of_rollout = event.rollout is not None
            if previous := self._newest.pop(event.name, None):
                previous.next = waiting
            self._newest[event.name] = waiting
        for taker in takers:
            taker.add(waiting)
        return True

    def _note_name(self, event: UserEvent) -> None:
        """Keep the name of an event that is about to be logged. A burst can expire it unread."""
        self._unread.append((self._feed.logged + 1, name_of(event)))

    def _pass_expired(self, until: int) -> None:
        """Report the entries that have expired unread, to the consumers that they were for."""
        names = dict(self._unread)
        expired = range(self.position + 1, until + 1)
        for taker in self._takers:
            if lost := [one for one in expired if taker.wants(one, names.get(one))]:
                taker.lose(len(lost), lost[-1])
        self.position = until

    def _earlier_arrivals(self) -> dict[int, float]:
        """Return when the entries arrived that the log already has, so that no restart resets an age."""
        offset = self._clock() - machine_of().clock()
        arrivals = {}
        for _, (logged_at, entry) in self._feed.unexpired():
            if entry.cursor is not None:
                position = self._feed.position(entry.cursor) or 0
                if position <= self.position:
                    break
                arrivals[position] = logged_at + offset
        return arrivals

    def _between(self, after: str, until: int) -> list[FiredEvent]:
        entries = self._feed.read(after, until - (self._feed.position(after) or 0))
        return [fired_event(entry) for entry in entries if isinstance(entry, UserEvent)]
