"""One event stream of Serf's RPC: its place in the event log, and the records that wait for it.

User events stay in the log until the client reads them. A queue holds only what has no cursor:
member changes, the ends of bursts, and the events that the agent hides from its other readers. Each
notes the position that the log had reached. A slow client therefore gets the same records, in the
same order, as a fast one. Only queries overtake, because they have a deadline.

With the filter ``user:deploy,member-join``, and a client that reads only after step 5:

    1  deploy, at position 7                  7 is unread
    2  restart, at position 8                 rejected; nothing is noted
    3  member B's join is merged              queued at position 8
    4  deploy, coalescable, at 9 and at 10    7 to 10 are unread
    5  the burst ends                         queued at position 10

The client gets event 7, the join, and event 10.
"""

import asyncio
from collections import deque
from typing import NamedTuple
lazy from collections.abc import Callable, Sequence

from agent.model.event_filters import QUERY, USER
from agent.watches.merged_events import MEMBER_KINDS, MemberChange
from gossip.events import Gap, QueryReceived, UserEvent
from gossip.serf.coalesce import Burst
from gossip.serf.event_log.entries import OVERHEAD
lazy from agent.model.event_filters import Filter
lazy from agent.watches.merged_events import Shown
lazy from gossip.delivery.event_feed import EventFeed

__all__ = ["EventStream", "Queued", "kind_of", "queued"]

MAX_QUEUED = 16 << 20
"""Bytes that a stream's queued records may count for. Streams share the records themselves."""
MAX_BURST = 4 << 20
"""Bytes of coalescable events at which a stream ends their burst early."""
MEMBER_SIZE = 1024
"""Bytes that each member of a change counts for."""
BATCH_SIZE = 32 << 10
"""Bytes of records that end a batch, which is sent in one write."""
MAX_STEPS = 256
"""Entries that a stream looks at before it lets other tasks run."""


class Queued(NamedTuple):
    """A record that follows the log's entry at `position`. None stands for the end of a burst."""

    position: int
    record: Shown | None
    size: int


def queued(position: int, record: Shown | None) -> Queued:
    """Return a queue entry, which all streams can share."""
    return Queued(position, record, OVERHEAD if record is None else _size_of(record))


def kind_of(record: Shown) -> tuple[str, str]:
    """Return a record's Serf kind and its name, if it has one."""
    match record:
        case UserEvent():
            return USER, record.name
        case QueryReceived():
            return QUERY, record.name
        case _:
            return MEMBER_KINDS[record.kind], ""


def _size_of(record: Shown) -> int:
    if isinstance(record, MemberChange):
        return MEMBER_SIZE * len(record.members)
    return OVERHEAD + len(record.name) + len(record.payload)


class EventStream:
    """The records that match `filters`, from now on. `agent.rpc.event_streams` feeds it.

    `on_loss` is called once, with the reason, if a record is lost. The stream then ends.
    """

    def __init__(
        self, feed: EventFeed, filters: Sequence[Filter], on_loss: Callable[[str], None]
    ) -> None:
        self._feed = feed
        self._filters = filters
        self._takes_every_name = any(one.takes(USER, "") for one in filters)
        self._names = {one.name for one in filters if one.kind == USER}
        self._on_loss = on_loss
        self._start = feed.position(feed.end) or 0
        self._position = self._start  # the log has been read up to here
        self._last_match = self._start
        self._queue: deque[Queued] = deque()
        self._queries: deque[Queued] = deque()
        self._queued_size = 0
        self._awaits_burst_end = False
        self._burst = Burst()
        self._merged: deque[UserEvent] = deque()  # what is left of the last burst
        self._wake = asyncio.Event()
        self._is_closed = False

    def takes_any(self, *kinds: str) -> bool:
        """Whether a filter can match one of these kinds."""
        return any(one.kind == "*" or one.kind in kinds for one in self._filters)

    def note_logged(self, event: UserEvent, position: int) -> None:
        """Have the log read up to a new event, if it matches."""
        if position <= self._start or not self._takes_name(event.name):
            return
        if self._position == self._last_match:  # so rejected events may expire unread
            self._position = position - 1
        self._last_match = position
        self._awaits_burst_end |= event.coalesce
        self._wake.set()

    def offer(self, entry: Queued) -> None:
        """Queue what the log does not have, if it matches."""
        record = entry.record
        if record is None:
            if not self._awaits_burst_end:
                return
            self._awaits_burst_end = False
        elif not self._takes(record):
            return
        elif isinstance(record, UserEvent):
            if entry.position < self._start:
                return
            self._awaits_burst_end |= record.coalesce
        if self._queued_size >= MAX_QUEUED:
            self.fail("its queue is full")
            return
        self._queued_size += entry.size
        (self._queries if isinstance(record, QueryReceived) else self._queue).append(entry)
        self._wake.set()

    def close(self) -> None:
        """End the stream after the records that wait. It must get no further ones."""
        self._is_closed = True
        self._wake.set()

    def fail(self, reason: str) -> None:
        """End the stream at once, because it cannot go on without a loss."""
        self._position = self._last_match
        for waiting in (self._queue, self._queries, self._merged):
            waiting.clear()
        self.close()
        self._on_loss(reason)

    async def next_batch(self) -> list[Shown]:
        """Wait for the next records. Return none if the stream has ended."""
        while True:
            if self._has_more():
                await asyncio.sleep(0)  # a write to a fast client never waits
            elif self._is_closed:
                return []
            else:
                self._wake.clear()
                await self._wake.wait()
            if batch := self._take_batch():
                return batch

    def _takes(self, record: Shown) -> bool:
        kind, name = kind_of(record)
        return any(one.takes(kind, name) for one in self._filters)

    def _takes_name(self, name: str) -> bool:
        """`_takes` for a user event. It is faster, because every stream asks about every event."""
        return self._takes_every_name or name in self._names

    def _has_more(self) -> bool:
        is_behind = self._position < self._last_match
        return is_behind or bool(self._queries or self._merged or self._queue)

    def _take_batch(self) -> list[Shown]:
        batch: list[Shown] = []
        size = 0
        for _ in range(MAX_STEPS):
            if size >= BATCH_SIZE or not self._has_more():
                break
            if (record := self._step()) is not None:
                batch.append(record)
                size += _size_of(record)
        return batch

    def _step(self) -> Shown | None:
        """Take the next entry. Return its record, unless that is rejected or kept for a burst."""
        if self._queries:
            return self._pop(self._queries)
        if self._merged:
            return self._merged.popleft()
        is_behind = self._position < self._last_match
        if is_behind and not (self._queue and self._queue[0].position <= self._position):
            record: Shown | None = self._read()
        elif (record := self._pop(self._queue)) is None:
            self._end_burst()
        if isinstance(record, UserEvent) and record.coalesce:
            self._burst.add(record)
            if self._burst.size >= MAX_BURST:
                self._end_burst()
            return None
        return record

    def _pop(self, queue: deque[Queued]) -> Shown | None:
        entry = queue.popleft()
        self._queued_size -= entry.size
        return entry.record

    def _read(self) -> UserEvent | None:
        """Read the log's next entry. A loss report is skipped: the agent never had those events."""
        (entry,) = self._feed.read(self._feed.cursor(self._position), 1)
        self._position += 1
        if isinstance(entry, Gap):
            self.fail(f"{entry.missed} events left the log before it read them")
        return entry if isinstance(entry, UserEvent) and self._takes_name(entry.name) else None

    def _end_burst(self) -> None:
        self._merged += self._burst.take()
