"""The open event streams of Serf's RPC, and the one merger that decides the order of their records.

A stream shows what a Serf agent in our place would show. That includes the events that this agent
hides from its handlers, such as a Consul event for other nodes, and those that wait for late tags.
It includes large events too.
"""

import asyncio
from contextlib import contextmanager
lazy from collections.abc import Callable, Iterator, Sequence

from agent.model.event_filters import QUERY, USER
from agent.rpc.event_stream import EventStream, queued
from agent.watches.merged_events import MergedEvents
from gossip.events import EventsMissed, Gap, UserEvent
lazy from agent.model.event_filters import Filter
lazy from agent.watches.merged_events import Shown
lazy from gossip.aio import Cluster

__all__ = ["EventStreams"]


class EventStreams:
    """Feeds the streams of all clients. `on_missed` is called for each event that the merger loses."""

    def __init__(self, cluster: Cluster, on_missed: Callable[[], None]) -> None:
        self._feed = cluster.feed
        self._merged = MergedEvents(
            cluster, on_missed, on_entry=self._note_entry, on_record=self._note_record
        )
        self._streams: dict[object, EventStream] = {}
        self._position = 0  # of the last entry that the merger has taken
        self._advance(self._feed.end)
        self._turns = asyncio.Lock()

    def __len__(self) -> int:
        return len(self._streams)

    async def run(self) -> None:
        """Feed the streams until the cluster is closed; then they end."""
        await self._merged.run()
        for stream in self._streams.values():
            stream.close()

    @contextmanager
    def open(
        self, filters: Sequence[Filter], on_loss: Callable[[str], None]
    ) -> Iterator[EventStream]:
        """Feed a new stream during the block, or until it calls `on_loss`."""
        key = object()  # if `lose` referred to the stream, only a garbage collection would free it

        def lose(reason: str) -> None:
            self._streams.pop(key, None)
            on_loss(reason)

        stream = EventStream(self._feed, filters, lose)
        self._streams[key] = stream
        try:
            yield stream
        finally:
            self._streams.pop(key, None)

    async def wait_turn(self) -> None:
        """Admit one stream per turn of the loop, so that probes are answered between them."""
        async with self._turns:
            await asyncio.sleep(0)

    def _note_entry(self, entry: UserEvent | EventsMissed | Gap) -> None:
        match entry:
            case Gap():  # the merger makes up for member events only
                self._advance(self._feed.end)
                for stream in list(self._streams.values()):
                    if stream.takes_any(USER, QUERY):
                        stream.fail("the agent is too busy")
            case EventsMissed():
                self._advance(entry.cursor)
            case UserEvent(cursor=None):
                self._offer(entry)
            case UserEvent():
                position = self._advance(entry.cursor)
                for stream in self._streams.values():
                    stream.note_logged(entry, position)

    def _note_record(self, record: Shown) -> None:
        if not isinstance(record, UserEvent):
            self._offer(record)
        elif record.coalesce:  # its burst has ended; each stream merges the events that it reads
            self._offer(None)

    def _advance(self, cursor: str | None) -> int:
        """Note that the merger has reached a cursor, and return the cursor's position."""
        position = self._feed.position(cursor or "") or 0
        self._position = max(self._position, position)
        return position

    def _offer(self, record: Shown | None) -> None:
        entry = queued(self._position, record)
        for stream in list(self._streams.values()):  # a full one removes itself
            stream.offer(entry)
