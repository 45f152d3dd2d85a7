"""Delivers stamped events once and in their sender's order, or a notice in their place.

An event up to its run's head is a duplicate, and the next one is delivered. A later one is held
until `gossip.serf.event_log.pulls` has filled the hole or given it up.
"""

from __future__ import annotations

from enum import Enum
from typing import TYPE_CHECKING

from gossip.serf.event_log.entries import OVERHEAD
from gossip.serf.event_log.holes import Hole
from gossip.serf.event_log.runs import MAX_ADVERTISED
from gossip.wire.user_event import stamped

if TYPE_CHECKING:
    from collections.abc import Callable

    from gossip.events import UserEvent
    from gossip.serf.event_log.holes import Held
    from gossip.serf.node import Node
    from gossip.wire.user_event import Stamp

__all__ = ["Ordering", "Outcome"]

HELD_SHARE = 4
"""Held events may take 1/HELD_SHARE of the log's size. Further ones are dropped and pulled later."""
MAX_HOLES = 2 * MAX_ADVERTISED
MAX_IDLE = 24 * 3600.0
"""Seconds without an event after which a sender begins a new run, long before others forget it."""
YOUNG_RUNS = MAX_ADVERTISED // 2
"""A sender also begins a new run when this many others are younger."""


class Outcome(Enum):
    """What became of a stamped event. The values name counters."""

    ACCEPTED = "accepted"
    DUPLICATE = "duplicate"
    BEFORE_START = "before_start"
    TOO_OLD = "too_old"
    OVER_LIMIT = "over_limit"


class Ordering:
    """The order of one node's events.

    Args:
        node: supplies the log, the settings and the counters.
        deliver: logs an event and passes it to the application.
        on_hole: called when a run gets a hole.

    Attributes:
        holes: by run; read only.
    """

    def __init__(
        self,
        node: Node,
        deliver: Callable[[UserEvent, float], None],
        on_hole: Callable[[float], None],
    ) -> None:
        self._node = node
        self._log = node.event_log
        self._runs = node.event_log.runs
        self._deliver = deliver
        self._on_hole = on_hole
        self.holes: dict[bytes, Hole] = {}
        self._own_run = b""
        self._updates = 0  # of all runs, at our last event

    # Our own run

    def next_stamp(self, fired_at: float, now: float) -> Stamp:
        """Return the stamp for the event that this node fires next."""
        runs = self._runs
        own = runs.advertised.get(self._own_run)
        if own is None or now - own.last_at > MAX_IDLE or self._is_crowded_out(own.last_at):
            self._own_run = self._log.new_id()
        self._updates = runs.updates
        return self._own_run, runs.head(self._own_run) + 1, fired_at, self._node.config.name

    @property
    def last_fired(self) -> tuple[bytes, int]:
        """The run and number of the event that this node has just fired."""
        return self._own_run, self._runs.head(self._own_run)

    def _is_crowded_out(self, last_at: float) -> bool:
        runs = self._runs
        return (
            runs.updates - self._updates >= YOUNG_RUNS
            and sum(run.last_at > last_at for run in runs.advertised.values()) >= YOUNG_RUNS
        )

    def hear(self, run: bytes, seq: int) -> None:
        """Abandon our run if a peer has a number that we never fired. It would drop our events."""
        if run == self._own_run and seq > self._runs.head(run):
            self._own_run = b""
            self._node.stats["event_runs_abandoned"] += 1
            self._node.membership.notice(
                f"another member has event {seq} of this node, which it has not fired"
            )

    # Arrivals

    def offer(
        self, event: UserEvent, stamp: Stamp, last_at: float, now: float, *, is_ours: bool = False
    ) -> Outcome:
        """Deliver or hold an event. `last_at` is the local time of its run's last event."""
        run, seq, fired_at, origin = stamp
        head, hole = self._runs.head(run), self.holes.get(run)
        if seq <= head or (hole is not None and seq in hole.held):
            return Outcome.DUPLICATE
        log = self._log
        if not (head or log.settled or is_ours) and event.ltime < (log.floor or 0):
            return Outcome.BEFORE_START
        if hole is None and self._runs.may_have_forgotten(run, last_at):
            return Outcome.TOO_OLD
        if seq == head + 1:
            # A restart without a log: our last event may not have reached the member that told us
            # where its run stands. Unlike another sender's, we know that we have delivered it.
            is_repeat = origin == self._node.config.name and event.ltime < (log.floor or 0)
            if is_repeat and not is_ours:
                self._runs.advance(run, origin, seq, last_at)
            else:
                self._advance(event, stamp, last_at, now)
            if hole is not None:
                self._release(run, hole, now)
            return Outcome.ACCEPTED
        if (hole := self.expect(run, origin, seq, last_at, now)) is None:
            return Outcome.OVER_LIMIT
        held = event.ltime, event.name, event.payload, event.coalesce, fired_at, event.large
        if (log.reserved + _size(held)) * HELD_SHARE > self._node.config.event_log_size:
            return Outcome.OVER_LIMIT
        hole.held[seq] = held
        log.reserved += _size(held)
        log.trim(now)
        return Outcome.ACCEPTED

    def expect(self, run: bytes, origin: str, seq: int, last_at: float, now: float) -> Hole | None:
        """Note that a run has reached a number. Return its hole, or None if nothing is awaited."""
        hole, ahead = self.holes.get(run), seq - self._runs.head(run)
        if ahead <= 0 or self._runs.may_have_forgotten(run, last_at):
            return hole
        if ahead > self._node.config.max_ltime_jump or (not hole and len(self.holes) >= MAX_HOLES):
            self._node.stats["event_numbers_refused"] += 1
            return None
        if hole is None:
            hole = self.holes[run] = Hole(origin, now)
            self._on_hole(now)
        hole.notice(seq, last_at, now)
        return hole

    def held(self, run: bytes) -> list[UserEvent]:
        """Return the events of a run that wait, in order."""
        hole = self.holes[run]
        return [_event(run, seq, hole.origin, hole.held[seq]) for seq in sorted(hole.held)]

    def start_after(self, run: bytes, seq: int, now: float) -> None:
        """Let a newcomer begin a run after this number, without a notice."""
        hole, floor = self.holes[run], self._log.floor or 0
        seq = min([seq, *(number - 1 for number, held in hole.held.items() if held[0] >= floor)])
        if seq > 0:
            for number in [number for number in hole.held if number <= seq]:
                self._log.reserved -= _size(hole.held.pop(number))
            self._runs.advance(run, hole.origin, seq, hole.last_at)
            self._release(run, hole, now)

    def give_up(self, run: bytes, until: int, now: float) -> None:
        """Report the missing events up to a number, and deliver the held ones between them."""
        hole = self.holes[run]
        for held in [*sorted(seq for seq in hole.held if seq <= until), until + 1]:
            if (first := self._runs.head(run) + 1) < held:
                self._runs.advance(run, hole.origin, held - 1, hole.last_at)
                self._node.stats["events_missed"] += held - first
                self._node.notify(self._log.add_notice(hole.origin, run, first, held - 1, now), now)
                self._release(run, hole, now)

    def _advance(self, event: UserEvent, stamp: Stamp, last_at: float, now: float) -> None:
        run, seq, _, origin = stamp
        self._runs.advance(run, origin, seq, last_at)
        self._deliver(event, now)

    def _release(self, run: bytes, hole: Hole, now: float) -> None:
        """Deliver the held events that follow the head, and close the hole if none is missing."""
        head = self._runs.head(run)
        while held := hole.held.pop(head + 1, None):
            head += 1
            self._log.reserved -= _size(held)
            stamp = run, head, held[4], hole.origin
            self._advance(stamped(*held[:4], stamp, large=held[5]), stamp, hole.last_at, now)
        if head >= hole.known:
            self.holes.pop(run, None)
        else:
            hole.passed(head)


def _size(held: Held) -> int:
    return OVERHEAD + len(held[1]) + len(held[2])


def _event(run: bytes, seq: int, origin: str, held: Held) -> UserEvent:
    return stamped(*held[:4], (run, seq, held[4], origin), large=held[5])
