"""Detects events and members that gossip missed, and requests them.

Event times are consecutive. An empty ring slot before a filled one is therefore a missed event,
which happens a few times per million deliveries. Serf recovers it at the next push/pull, half a
minute later. We request a push/pull early, retry a few times and then assume that there was no such
event.
"""

from collections import deque
from functools import partial
lazy from collections.abc import Callable

lazy from gossip.serf.lamport import LamportClock
lazy from gossip.serf.user_events.ring import EventRing
lazy from gossip.swim.runtime.timers import Timers

__all__ = ["EventRepair", "MemberRepair", "Requests"]

PATIENCE = 0.25
"""Seconds to wait for gossip to fill a gap when all members run this library."""
PATIENCE_TICKS = 5
"""Gossip intervals to wait in a pool with Serf agents. They forward only on ticks, so the event is
usually still in transit, and each request transfers both rings."""
REQUESTS_PER_MINUTE = 12
"""Limit on requests, since a faulty clock can create any number of gaps."""
MAX_LARGE = 512
"""Large events whose Lamport times are remembered."""
MAX_REQUESTS = 3
"""Most requests for one gap."""
MAX_MISSING = 256
"""Most missing members tracked. One is enough to trigger a request."""


class Requests:
    """Rate-limits `exchange`, which starts a push/pull with a random member."""

    def __init__(self, exchange: Callable[[float], None]) -> None:
        self._exchange = exchange
        self._minute_ends = 0.0
        self._asked = 0

    def ask(self, now: float) -> bool:
        """Start a push/pull if the rate limit allows. Return whether it did."""
        if now >= self._minute_ends:
            self._minute_ends = now + 60.0
            self._asked = 0
        if self._asked >= REQUESTS_PER_MINUTE:
            return False
        self._asked += 1
        self._exchange(now)
        return True


class EventRepair:
    """Watches the event ring for gaps.

    `patience` returns the seconds to wait before each request. `is_needed` is False while all live
    members stamp their events: `gossip.serf.event_log.pulls` then finds the missing ones.
    """

    def __init__(
        self,
        ring: EventRing,
        clock: LamportClock,
        timers: Timers,
        requests: Requests,
        patience: Callable[[], float],
        *,
        is_needed: Callable[[], bool],
    ) -> None:
        self._is_needed = is_needed
        self._ring = ring
        self._clock = clock
        self._timers = timers
        self._requests = requests
        self._patience = patience
        self._newest = clock.time - 1
        self._settled = self._newest  # gaps up to here are filled or abandoned
        self._watching = False
        self._large: deque[int] = deque(maxlen=MAX_LARGE)

    def received(self, ltime: int, now: float) -> None:
        """Note that an event with this time was stored."""
        if ltime > self._newest + 1 and not self._watching:
            self._watch(now, asked=0, upto=ltime)
        self._newest = max(self._newest, ltime)

    def received_large(self, ltime: int, now: float) -> None:
        """Note the time of a large event. It leaves a gap in the ring that no push/pull fills."""
        self._large.append(ltime)
        self.received(ltime, now)

    def forget_before(self, ltime: int) -> None:
        """Ignore events before this time."""
        self._settled = max(self._settled, ltime - 1)
        self._newest = max(self._newest, ltime - 1)

    def _watch(self, now: float, *, asked: int, upto: int) -> None:
        self._watching = True
        self._timers.call_at(now + self._patience(), partial(self._look, asked, upto))

    def _look(self, asked: int, upto: int, now: float) -> None:
        self._watching = False
        hole = self._first_hole(self._settled + 1, upto)
        if (
            hole is not None
            and asked < MAX_REQUESTS
            and self._is_needed()
            and self._requests.ask(now)
        ):
            self._settled = hole - 1
            self._watch(now, asked=asked + 1, upto=upto)
            return
        self._settled = upto
        later = self._first_hole(upto + 1, self._newest)
        if later is not None:
            self._watch(now, asked=0, upto=self._newest)

    def _first_hole(self, first: int, last: int) -> int | None:
        hole = self._ring.first_hole(first, last, self._clock.time)
        while hole is not None and hole in self._large:
            hole = self._ring.first_hole(hole + 1, last, self._clock.time)
        return hole


class MemberRepair:
    """Requests members whose join intent arrived without their alive message.

    In a mass join this affects about one pair of members in ten thousand. `unknown` checks whether
    a member is still missing. `patience` returns the seconds to wait before a request.
    """

    def __init__(
        self,
        unknown: Callable[[str], bool],
        timers: Timers,
        requests: Requests,
        patience: Callable[[], float],
    ) -> None:
        self._unknown = unknown
        self._timers = timers
        self._requests = requests
        self._patience = patience
        self._names: set[str] = set()

    def announced(self, name: str, now: float) -> None:
        """The intent of an unknown member arrived."""
        if not self._names:
            self._timers.call_at(now + self._patience(), self._look)
        if len(self._names) < MAX_MISSING:
            self._names.add(name)

    def _look(self, now: float) -> None:
        names, self._names = self._names, set()
        if any(self._unknown(name) for name in names):
            self._requests.ask(now)
