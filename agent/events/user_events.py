"""Decides which user events are meant for this agent, lists them, and gives their receipts."""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from agent.events.ids import KnownIds
from agent.events.recent import RING_SIZE, UserEvent
from agent.events.sending import EventSender
from agent.logs.lines import Value
from gossip.consul_events import (
    EVENT_PREFIX,
    INTERNAL_PREFIX,
    VERSION,
    EventError,
    fired_event,
    select_event,
)
from gossip.errors import WireError
from gossip.events import EventsMissed, Gap
from gossip.events import UserEvent as SerfEvent
from gossip.wire.receipt import Receipt, ReceiptState

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from agent.events.recent import EventBuffer
    from agent.model.entries import ServiceEntry
    from gossip.aio import Cluster

__all__ = ["NEW_LEADER", "UserEvents"]

log = logging.getLogger(__name__)

NEW_LEADER = "consul:new-leader"
"""The event that a server fires when it becomes leader. The payload is its name."""
HOLD_TIMEOUT = 2.0
"""Seconds that an event without a stamp waits for many earlier ones, which the node is requesting."""
HOLD_INTERVAL = 0.05
"""Seconds between checks whether those have arrived."""


class UserEvents:
    """Connects the LAN pool to `kept`, the buffer of recent events.

    Event filters are matched against `node_name` and the current result of `services`.
    Receipts include a failed handler's standard error while `sends_stderr` returns True.
    """

    def __init__(
        self,
        cluster: Cluster,
        kept: EventBuffer,
        node_name: str,
        services: Callable[[], Iterable[ServiceEntry]],
        *,
        on_new_leader: Callable[[], None] = lambda: None,
        sends_stderr: Callable[[], bool],
    ) -> None:
        self._sends_stderr = sends_stderr
        self._on_new_leader = on_new_leader
        self.cluster = cluster
        self.kept = kept
        self._node_name = node_name
        self._services = services
        self._ids = KnownIds(cluster.feed)
        self.sender = EventSender(cluster, self._ids)
        self.outcome_of: Callable[[SerfEvent], Receipt] = lambda _: Receipt(ReceiptState.RECEIVED)
        """Tells how the handlers fared with an event. The watches replace it."""
        cluster.feed.hides, cluster.feed.judges = self._hides, self._judge
        self._newest = 0
        self._after = ""  # the cursor up to which the log has been read
        self._held: list[tuple[UserEvent, SerfEvent]] = []
        self._decoded: dict[tuple[int, str, bytes], UserEvent] = {}  # by `_hides`, for `_receive`

    def _judge(self, logged: SerfEvent, handled: bool) -> Receipt:  # noqa: FBT001 - as `judges`
        """Give this agent's receipt for an event. That of a repeat is the first copy's."""
        shown: SerfEvent | None = logged
        if logged.cursor is None:
            is_for_us = False
            with suppress(WireError, EventError):
                is_for_us = self.read(logged) is not None
            if not is_for_us:
                return Receipt(ReceiptState.FILTERED)
            shown = self._ids.delivered_copy(logged)
            if shown and self.cluster.feed.withholds(shown):
                return Receipt(ReceiptState.PENDING)
        if not handled:
            return Receipt(ReceiptState.RECEIVED)
        outcome = self.outcome_of(shown) if shown else Receipt(ReceiptState.FAILED)
        # Also withheld from our own clients, since they may be on another machine.
        return outcome if self._sends_stderr() else Receipt(outcome.state, outcome.exit)

    def _hides(self, received: SerfEvent) -> bool:
        """Whether an event is internal, damaged, a repeat or meant for other agents."""
        name = received.name
        if not name.startswith(INTERNAL_PREFIX):
            return False
        if self._ids.is_repeat(received):
            return True
        if name == NEW_LEADER:
            self._on_new_leader()
        elif not name.startswith(EVENT_PREFIX):
            log.warning("unknown internal event name=%s", Value(name))
        try:
            event = self.read(received)
        except (WireError, EventError) as error:
            log.warning("event dropped name=%s error=%s", Value(name), Value(error))
            return True
        if event is not None and not received.large and len(self._decoded) < RING_SIZE:
            self._decoded[received.ltime, name, received.payload] = event
        return event is None

    async def fill_list(self) -> None:
        """Copy the log's entries of this start to the list, until the cluster closes."""
        self._after = self.cluster.feed.start
        async with self.cluster.subscribe(after=self._after) as entries:
            async for entry in entries:
                self._after = entry.cursor or ""
                if isinstance(entry, SerfEvent) and not entry.large:
                    self._receive(entry)
                elif isinstance(entry, EventsMissed | Gap):
                    if isinstance(entry, Gap):
                        self._decoded.clear()
                        self.kept.skip(entry.missed)
                    self.kept.note(entry)

    def _receive(self, received: SerfEvent) -> None:
        key = received.ltime, received.name, received.payload
        event = self._decoded.pop(key, None) or fired_event(received)
        if event.version > VERSION:
            log.warning(
                "event has a newer version; some fields may be ignored version=%d", event.version
            )
        log.debug("event name=%s id=%s", Value(event.name), event.id)
        if received.run is not None or not self._holds(event, received):
            self._append(event, received)

    def _holds(self, event: UserEvent, received: SerfEvent) -> bool:
        """Keep an event without a stamp back if it is a whole list ahead of the listed ones.

        After a partition, gossip may bring a new event before a push/pull brings the missed ones,
        which would push it out of the list. The log puts only stamped events in order.
        """
        if self._held:
            self._held.append((event, received))
        elif event.ltime - max(self._newest, self.cluster.first_event_time) > RING_SIZE:
            self._held.append((event, received))
            self._release(asyncio.get_running_loop().time() + HOLD_TIMEOUT, until=None)
        return bool(self._held)

    def _is_far_ahead(self, event: UserEvent) -> bool:
        return self.cluster.missing_events(self._newest + 1, event.ltime) >= RING_SIZE

    def _release(self, deadline: float, *, until: int | None) -> None:
        """List the held events after the missed ones, or at the deadline.

        `until` is the log's position after the missed events, or None while they are still missing.
        """
        loop, feed = asyncio.get_running_loop(), self.cluster.feed
        is_complete = until is not None and (feed.position(self._after) or 0) >= until
        if is_complete or loop.time() >= deadline:
            held, self._held = self._held, []
            for event, received in sorted(held, key=lambda pair: pair[0].ltime):
                self._append(event, received)
        else:
            if until is None and not self._is_far_ahead(self._held[0][0]):
                until = feed.logged
            loop.call_later(HOLD_INTERVAL, partial(self._release, deadline, until=until))

    def _append(self, event: UserEvent, received: SerfEvent) -> None:
        self._newest = max(self._newest, event.ltime)
        self.kept.append(event, received)

    def read(self, received: SerfEvent) -> UserEvent | None:
        """Decode an event if it is meant for this agent; see `select_event` for the errors."""
        return select_event(received, self._node_name, self._services())
