"""Limits the rate of user events to what the pool's event ring can hold.

A Serf node drops events that are a ring length (512) older than the newest it has seen. In a burst
of a thousand, reordering loses half of them. All nodes share the event clock, so each can measure
the pool's rate and wait.

A node that is alone has no such limit.
"""

lazy from gossip.serf.lamport import LamportClock

__all__ = ["EventPacer"]

WINDOW = 0.125
"""Length of a pacing window in seconds. Under load, an event needs a few windows to spread."""
RING_SHARE = 5
"""One window may use 1/RING_SHARE of the ring."""


class EventPacer:
    """Computes when the next event may be fired, from the pool's event clock."""

    def __init__(self, clock: LamportClock, ring_size: int) -> None:
        self._clock = clock
        self._share = max(ring_size // RING_SHARE, 1)
        self._window_end = 0.0
        self._base = clock.time

    def pause(self, now: float) -> float:
        """Seconds to wait before firing, 0 for none."""
        if now >= self._window_end:
            self._window_end = now + WINDOW
            self._base = self._clock.time
        if self._clock.time - self._base < self._share:
            return 0.0
        return self._window_end - now
