"""Keeps an event from being delivered twice: once with its stamp, and once without.

Serf and Consul strip the *stamp* (sequence number) from their push/pulls, so the
event looks like one of theirs. It waits 5 s for its *stamped copy*, which has the same Lamport time,
name and payload. It waits only if another member, even a failed one, can answer a pull:

    A hears                                      A delivers   why
    event 1 unstamped, by push/pull              1            all others run Serf
    B join, then event 2 unstamped by push/pull  nothing      B answers pulls
    nothing for 5 s                              2
    B's stamped copy of event 2                  nothing      logged as hidden

A stamped copy that arrives during the wait replaces the waiting event. A gossiped event never waits
here. An event is delivered twice if its stamped copy arrives after it has expired and the member has
restarted.
"""

from hashlib import blake2b
lazy from collections.abc import Callable

from gossip.events import UserEvent
from gossip.serf.user_events.ring import MAX_BUFFERED_EVENTS
lazy from gossip.swim.runtime.timers import Timers

__all__ = ["MAX_DIGESTS", "UnstampedCopies", "digest_of", "payload_size"]

WAIT = 5.0
"""Seconds that an event without a stamp from a push/pull waits for its stamped copy."""
MAX_DIGESTS = 16384
"""Delivered events without a stamp that are remembered, by digest to save memory."""

type _Key = tuple[int, str, bytes]
"""An event's Lamport time and name, and its payload or the digest of that."""
_SIZE_BYTES = 4


def digest_of(payload: bytes) -> bytes:
    """Return a payload's size and hash. A flight record needs the size to replace the hash."""
    return len(payload).to_bytes(_SIZE_BYTES) + blake2b(payload, digest_size=16).digest()


def payload_size(digest: bytes) -> int:
    """Return the size of the payload that has this digest."""
    return int.from_bytes(digest[:_SIZE_BYTES])


class UnstampedCopies:
    """The events without a stamp that wait or were delivered. `deliver` gets those that waited."""

    def __init__(self, timers: Timers, deliver: Callable[[UserEvent, float], None]) -> None:
        self._timers = timers
        self._deliver = deliver
        self._digests: dict[_Key, None] = {}  # the delivered events, oldest first
        self._waiting: dict[_Key, float] = {}  # since when
        self._is_timed = False

    @property
    def waiting_since(self) -> float | None:
        """When the oldest waiting event arrived."""
        return next(iter(self._waiting.values()), None)

    def wait(self, event: UserEvent, now: float) -> None:
        """Deliver an event after `WAIT`, or at once if `MAX_BUFFERED_EVENTS` already wait."""
        if len(self._waiting) >= MAX_BUFFERED_EVENTS:
            self._deliver(event, now)
            return
        self._waiting[event.ltime, event.name, event.payload] = now
        if not self._is_timed:
            self._is_timed = True
            self._timers.call_at(now + WAIT, self._release)

    def end_wait(self, event: UserEvent) -> bool:
        """Drop the waiting copy of an event. Return whether there was one."""
        key = event.ltime, event.name, event.payload
        return bool(self._waiting) and self._waiting.pop(key, None) is not None

    def is_repeat(self, event: UserEvent) -> bool:
        """Record a delivery. Return True for the first stamped copy of an event delivered unstamped."""
        delivered = self._digests
        if event.run is not None and not delivered:
            return False  # a pool without Serf and Consul hashes nothing
        key = event.ltime, event.name, digest_of(event.payload)
        if event.run is None:
            delivered[key] = None
            if len(delivered) > MAX_DIGESTS:
                del delivered[next(iter(delivered))]
        elif key in delivered:
            del delivered[key]  # a second one is from another sender
            return True
        return False

    def _release(self, now: float) -> None:
        for key in sorted(key for key, since in self._waiting.items() if since + WAIT <= now):
            del self._waiting[key]
            self._deliver(UserEvent(*key, coalesce=False), now)
        since = self.waiting_since
        self._is_timed = since is not None
        if since is not None:
            self._timers.call_at(since + WAIT, self._release)
