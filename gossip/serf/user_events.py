"""Fires user events and receives them by gossip and push/pull.

Each event is delivered and rebroadcast once. `gossip.serf.ring` detects duplicates, `pacing` limits
the rate and `repair` requests missed events.
"""

from __future__ import annotations

from operator import attrgetter
from typing import TYPE_CHECKING
from zlib import crc32

from gossip.errors import LimitError
from gossip.serf.pacing import EventPacer
from gossip.serf.repair import EventRepair
from gossip.serf.ring import MAX_BUFFERED_EVENTS, Verdict
from gossip.wire.serf import UserEvent

if TYPE_CHECKING:
    from gossip.serf.node import Node
    from gossip.serf.repair import Requests
    from gossip.wire.address import Address
    from gossip.wire.serf import StateSync

__all__ = ["UserEvents"]


class UserEvents:
    """The user events of a `Node`."""

    skips_at_first_contact = False  # a class attribute, because older flight records lack it

    def __init__(self, node: Node, requests: Requests) -> None:
        self._node = node
        self._queue = node.membership.dissemination.events
        self._counted: dict[tuple[int, str, int, Verdict], None] = {}
        self._pacer = EventPacer(node.event_clock, node.config.event_buffer)
        self._repair = EventRepair(
            node.ring, node.event_clock, node.membership.timers, requests, node.patience
        )

    def pause(self, now: float) -> float:
        """Return the seconds to wait before firing, so that no node drops an event as too old."""
        if len(self._node.members) == 1:
            return 0.0
        return self._pacer.pause(now)

    def fire(self, name: str, payload: bytes, now: float, *, coalesce: bool) -> int:
        """Fire an event; returns its Lamport time.

        Raises:
            LimitError: it is too large; the clock has not moved.
        """
        node = self._node
        event = UserEvent(node.event_clock.upcoming, name, payload, coalesce)
        limit = node.config.user_event_size_limit
        size = len(name.encode("utf-8", "surrogateescape")) + len(payload)
        if size > limit:
            raise LimitError(f"user event of {size} bytes exceeds the limit of {limit} bytes")
        encoded = event.encode()
        if len(encoded) > limit:
            raise LimitError(
                f"user event of {len(encoded)} bytes, encoded, exceeds the limit of {limit} bytes"
            )
        node.event_clock.increment()
        if self._store(event, now):
            node.notify(event, now)
        node.broadcast(self._queue, encoded, None, now)
        return event.ltime

    def receive(self, event: UserEvent, data: bytes, source: Address | None, now: float) -> None:
        """Deliver a gossiped event and rebroadcast its encoding `data`, if it is new."""
        node = self._node
        if node.witness(node.event_clock, event.ltime) and self._store(event, now):
            node.stats["events_received"] += 1
            node.notify(event, now)
            node.broadcast(self._queue, data, source, now)

    def merge(self, state: StateSync, now: float, *, ignore_old: bool) -> None:
        """Deliver a peer's recent events in Lamport order, without rebroadcasting them.

        `ignore_old` skips the events fired before this exchange.
        """
        node = self._node
        if ignore_old or (self.skips_at_first_contact and node.stats["states_merged"] == 1):
            self.forget_before(state.event_ltime)
        new = []
        for ltime, events in state.events:  # in the order of the peer's slots
            for name, payload in events:
                event = UserEvent(ltime, name, payload, coalesce=False)
                if node.witness(node.event_clock, ltime) and self._store(event, now):
                    new.append(event)
        for event in sorted(new, key=attrgetter("ltime")):
            node.notify(event, now)

    def forget_before(self, ltime: int) -> None:
        """Ignore events before this time."""
        ring = self._node.ring
        ring.min_time = max(ring.min_time, ltime)
        self._repair.forget_before(ltime)

    def _store(self, event: UserEvent, now: float) -> bool:
        """Offer an event to the ring. Return whether it is new and must be delivered."""
        verdict = self._node.ring.offer(event, self._node.event_clock.time)
        if verdict is Verdict.NEW:
            self._repair.received(event.ltime, now)
            self._node.membership.meter.count_event(event.name)
            return True
        self._count(event, verdict)
        return False

    def _count(self, event: UserEvent, verdict: Verdict) -> None:
        """Count an undelivered event only once, although every push/pull repeats it."""
        key = (event.ltime, event.name, crc32(event.payload), verdict)  # payloads are long
        if key not in self._counted:
            self._node.stats[f"events_{verdict.value}"] += 1
            self._counted[key] = None
            if len(self._counted) > MAX_BUFFERED_EVENTS:
                del self._counted[next(iter(self._counted))]
