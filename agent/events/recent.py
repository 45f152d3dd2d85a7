"""The agent's user events: validation and the buffer of the last 256 that matched its filters.

`gossip.consul_events` has their encoding and the filters.

The index of an event list is derived from the newest event's UUID. Indexes therefore have no order.
"""

from __future__ import annotations

import re
import sys
import uuid
from collections import deque
from itertools import islice
from typing import TYPE_CHECKING

from agent.events.rendering import id_index
from gossip.consul_events import EVENT_PREFIX, EventError
from gossip.consul_events import FiredEvent as UserEvent
from gossip.errors import LimitError
from gossip.patterns import Budget, PatternError, compile_pattern
from gossip.system.waiters import Waiters

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Sequence

__all__ = [
    "RING_SIZE",
    "EventBuffer",
    "UserEvent",
    "check_event",
    "check_size",
    "event_index",
    "new_event",
]

RING_SIZE = 256
MAX_DROPPED = 16384
"""Dropped events whose names are kept, to count those that a watch has missed."""
SIZE_LIMIT = 512
"""Bytes of prefixed name and encoded event together (Consul's limit, Serf's default)."""


def new_event(
    name: str, payload: bytes = b"", *, node: str = "", service: str = "", tag: str = ""
) -> UserEvent:
    """Create an event with a new ID. Raise `EventError` if it is invalid."""
    event = UserEvent(str(uuid.uuid4()), name, payload, node, service, tag)
    check_event(event)
    return event


def check_event(event: UserEvent) -> None:
    """Validate an event in Consul's order, raising `EventError` with Consul's message."""
    if not event.name:
        raise EventError("User event missing name")
    if event.tag_filter and not event.service_filter:
        raise EventError("Cannot provide tag filter without service filter")
    budget = Budget()
    for kind, text in (
        ("node", event.node_filter),
        ("service", event.service_filter),
        ("tag", event.tag_filter),
    ):
        if text:
            try:
                compile_pattern(text, budget)
            except PatternError as error:
                raise EventError(f"Invalid {kind} filter: {error}") from None


def check_size(event: UserEvent, body: bytes, limit: int = SIZE_LIMIT) -> None:
    """Raise `LimitError` if the prefixed name and the body exceed the limit, as Consul does."""
    if len(EVENT_PREFIX.encode() + event.name.encode("utf-8", "replace")) + len(body) > limit:
        raise LimitError(f"user event exceeds configured limit of {limit} bytes before encoding")


# Recent events


def event_index(events: Sequence[UserEvent]) -> int:
    """Return the index of an event list: the XOR of the halves of the last event's UUID.

    The index is never 0, which clients read as "no index". An empty list has index 1.
    """
    return _index_of(events[-1] if events else None)


def _index_of(event: UserEvent | None) -> int:
    return 1 if event is None else id_index(event.id)


class EventBuffer:
    """The last `size` events, oldest first, with blocking queries for the list endpoint.

    Attributes:
        count: the number of events ever appended. A stream uses it as its position.
        listeners: set by each new event.
    """

    def __init__(self, size: int = RING_SIZE) -> None:
        self._ring: deque[UserEvent] = deque(maxlen=size)
        self._dropped: deque[str] = deque(maxlen=MAX_DROPPED)
        self._run = uuid.uuid4().hex[:12]
        self._waiters: Waiters[str] = Waiters()
        self.count = 0
        self.listeners: set[asyncio.Event] = set()

    def __len__(self) -> int:
        return len(self._ring)

    @property
    def waiting(self) -> int:
        """The number of blocked queries."""
        return len(self._waiters)

    def append(self, event: UserEvent) -> None:
        """Add an event, dropping the oldest if the buffer is full."""
        changed = {event.name, ""}
        if len(self._ring) == self._ring.maxlen:
            changed.add(self._ring[0].name)  # its list may be empty now
            self._dropped.append(sys.intern(self._ring[0].name))
        self._ring.append(event)
        for name in changed:
            self._waiters.wake(name)
        self.count += 1
        for listener in self.listeners:
            listener.set()

    def since(self, count: int) -> list[UserEvent] | None:
        """Return the events after the first `count`, or None if some have been dropped."""
        new = self.count - count
        return None if new > len(self._ring) else [self._ring[i] for i in range(-new, 0)]

    @property
    def position(self) -> str:
        """The end of the list as ``RUN-COUNT``. RUN differs after a restart."""
        return f"{self._run}-{self.count}"

    def missed(self, position: str, wanted: Callable[[str], bool] | None) -> int:
        """Count the events that came after a position and have been dropped already.

        Any other text than a position of this run stands for its start. `wanted` selects events by
        name, among the last `MAX_DROPPED`; None counts all.
        """
        found = re.fullmatch(f"{self._run}-([0-9]{{1,18}})", position)
        dropped = max(self.count - len(self._ring) - (int(found[1]) if found else 0), 0)
        if wanted is None:
            return dropped
        return sum(map(wanted, islice(reversed(self._dropped), dropped)))

    def count_at(self, index: int) -> int | None:
        """Return `count` as it was when the list had this index, or None if that is unknown."""
        for count, event in enumerate(self._ring, self.count - len(self._ring) + 1):
            if _index_of(event) == index:
                return count
        return 0 if index == _index_of(None) else None

    def recent(self, name: str = "") -> list[UserEvent]:
        """The events called exactly `name`, or all of them."""
        return [event for event in self._ring if event.name == name] if name else list(self._ring)

    def index(self, name: str = "") -> int:
        """The index of `recent(name)`."""
        newest = (event for event in reversed(self._ring) if not name or event.name == name)
        return _index_of(next(newest, None))

    async def query(
        self,
        name: str = "",
        *,
        index: int = 0,
        wait: float = 0.0,
        missed: Callable[[], int] = lambda: 0,
    ) -> tuple[list[UserEvent], int]:
        """Return the events called `name` and their index, once it differs from `index`.

        Returns the unchanged list after `wait` seconds, or immediately if `index` is 0. Events with
        other names neither end nor extend the wait. It also ends if `missed` counts an event: a
        burst can add and drop one without changing the index.
        """
        if index:
            await self._waiters.until(name, lambda: self.index(name) != index or missed() > 0, wait)
        events = self.recent(name)
        return events, event_index(events)
