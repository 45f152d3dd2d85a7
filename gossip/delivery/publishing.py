"""Writes user events to the log's file, and passes them to the feed and the subscriptions.

A member that returns may get thousands of events at once. They are published in slices, so that
they do not overflow the queues, which would also drop member events.

A subscription without a cursor gets a backlog 256 events at a time. Each batch waits up to 0.25 s
for a slow consumer.
"""

import asyncio
import logging
from collections import deque
from typing import Any
lazy from collections import Counter
lazy from pathlib import Path

from gossip.driver.event_log_file import EventLogWriter
from gossip.events import EventsMissed, UserEvent
from gossip.system.stops import run_steps
lazy from gossip.delivery.event_feed import EventFeed
lazy from gossip.delivery.subscriptions import Subscription
lazy from gossip.serf.event_log.entries import Extent
lazy from gossip.serf.event_log.log import EventLog
lazy from gossip.serf.node import Node
lazy from gossip.system.machine import Machine

__all__ = ["Publisher"]

logger = logging.getLogger(__name__)

SLICE = 256
"""Events that are published before other tasks get a turn."""
MAX_WAIT = 0.25
"""Seconds that the next slice waits for subscriptions that are over half full."""
POLL_INTERVAL = 0.002
"""Seconds between checks whether those subscriptions have room again."""
MAX_BACKLOG = 65536
"""Events that may wait for slow subscriptions. Above this backlog, slow subscriptions lose events."""
LINES_PER_SECOND = 10
"""The limit on warnings about missed events."""


class Publisher:
    """The user events and notices on their way to `subscriptions`, a list that may change.

    Attributes:
        writer: writes the log, if it has a usable file.
    """

    def __init__(self, feed: EventFeed, subscriptions: list[Subscription[Any]]) -> None:
        self._feed = feed
        self._subscriptions = subscriptions
        self.writer: EventLogWriter | None = None
        self._has_file = False
        self._backlog: deque[tuple[Extent, UserEvent | EventsMissed]] = deque()
        self._next: asyncio.Handle | None = None
        self._stuck: list[Subscription[Any]] = []
        self._second_ends = 0.0
        self._lines = 0

    async def open(self, path: Path, log: EventLog, stats: Counter[str], machine: Machine) -> None:
        """Fill a new log from its file, and keep the file up to date if it is usable.

        Raises:
            ConfigError: another node uses the file.
        """
        writer = EventLogWriter(
            path, log, stats, machine, release=self._release, is_awaited=self._feed.is_awaited
        )
        self.writer = writer if await writer.open() else None
        self._has_file = True

    def is_log_failing(self) -> bool:
        """Whether events do not reach the log's file. One that `open` left alone stays unused."""
        if self.writer is None:
            return self._has_file
        return self.writer.is_failing

    def add(self, event: UserEvent | EventsMissed, node: Node) -> None:
        """Queue an event until it is released."""
        self._backlog.append((node.event_log.entries.extent, event))

    def write_and_publish(self, node: Node) -> None:
        """Start writing the node's new entries, and publish the released ones."""
        self._feed.report()
        if self.writer is None:
            self._feed.release(node.event_log.entries.extent)
        else:
            self.writer.write_changes(node)
        self._publish_slice()

    async def stored(self, node: Node) -> None:
        """Wait until the node's entries are released and synced."""
        if self.writer is None:
            self._feed.release(node.event_log.entries.extent)
        else:
            await self.writer.synced(self._feed.released)

    async def close(self) -> None:
        """Write and publish the rest at once, and end the feed."""
        await run_steps(
            self.writer.close if self.writer else None,
            self._publish_rest,
            self._feed.close,
        )

    def _publish_rest(self) -> None:
        if self._next is not None:
            self._next.cancel()
        self._publish(len(self._backlog))

    def _release(self, extent: Extent) -> None:
        self._feed.release(extent)
        self._publish_slice()

    def _publish_slice(self) -> None:
        """Publish a slice of the released events, unless the last one is still being read."""
        if self._backlog and self._next is None and self._publish(SLICE) == SLICE:
            loop = asyncio.get_running_loop()
            self._stuck = [one for one in self._stuck if one.is_filling]
            self._next = loop.call_soon(self._after_slice, loop.time() + MAX_WAIT)

    def _after_slice(self, deadline: float) -> None:
        loop = asyncio.get_running_loop()
        filling = [one for one in self._subscriptions if one.is_filling and one not in self._stuck]
        if filling and len(self._backlog) < MAX_BACKLOG:
            if loop.time() < deadline:
                self._next = loop.call_later(POLL_INTERVAL, self._after_slice, deadline)
                return
            self._stuck += (one for one in filling if one.is_full)  # it has lost events anyway
        self._next = None
        self._publish_slice()

    def _publish(self, limit: int) -> int:
        backlog = self._backlog
        for count in range(limit):
            if not backlog or not self._feed.has_released(backlog[0][0]):
                return count
            _, event = backlog.popleft()
            if isinstance(event, EventsMissed):
                self._warn(event)
            for subscription in self._subscriptions:
                subscription.publish(event)
        return limit

    def _warn(self, notice: EventsMissed) -> None:
        if (now := asyncio.get_running_loop().time()) >= self._second_ends:
            self._second_ends, self._lines = now + 1.0, 0
        self._lines += 1
        if self._lines <= LINES_PER_SECOND:
            is_word = notice.origin.isprintable() and not set(notice.origin) & set(' "=')
            origin = notice.origin if is_word else repr(notice.origin)
            logger.warning("events missed origin=%s count=%d", origin, notice.count)
