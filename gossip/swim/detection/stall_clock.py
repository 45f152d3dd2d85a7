"""Local time, which advances only while this process is running.

A process that was stopped (SIGSTOP, a paused VM, a blocked loop) wakes with all deadlines expired
and would suspect healthy members. A wake-up long after its deadline is therefore a *stall*, and the
lost time is not counted. The clock then pauses briefly, so that queued packets are read before any
timer fires.

    running --wake-up late by > STALL_THRESHOLD--> holding --WAKE_GRACE passed--> running

A loop that is blocked again and again would never get past that pause, so it would announce no
death and could not leave. Once a series of stalls has lasted too long, each further one is therefore
*repeated*: its beginning is counted, and the timers fire at once. The price is that a short timeout
can then end before its answers are read.

This applies the local health idea of Lifeguard (Dadgar et al., 2018) to time.
"""

from math import inf, nextafter
lazy from collections.abc import Callable

lazy from gossip.config import Config

__all__ = ["STALL_THRESHOLD", "WAKE_GRACE", "LocalClock", "StallSeries"]

STALL_THRESHOLD = 0.1
"""Seconds of lateness above which a wake-up counts as a stall."""
WAKE_GRACE = 0.05
"""How long the clock stands still after a stall, seconds."""


class StallSeries:
    """The clock's measure of stalls that leave no room for a whole probe between them.

    A series is excused for as long as the slowest probe needs to begin and end: nine probe intervals
    by default. A stall adds at most one, so a few long pauses are excused like a burst of short ones.

    A good health score must not end a series. The acks of healthy members restore the score, while
    each probe of the dead one is still abandoned.
    """

    def __init__(self, config: Config, backoff: Callable[[], int]) -> None:
        self._interval = config.probe_interval
        self._slowest_probe = config.awareness_max  # in intervals
        self._backoff = backoff
        self._length = 0.0
        self._ending_calm = 0.0

    def add(self, *, calm: float, elapsed: float) -> bool:
        """Add a stall, and return whether the series has lasted too long.

        Args:
            calm: the seconds from the end of the last stall to the beginning of this one.
            elapsed: the seconds from the end of the last stall to the end of this one.
        """
        if calm < self._ending_calm:
            self._length += min(elapsed, self._interval)
        else:
            self._length = 0.0
        backoff = self._backoff() + 1  # this stall will raise it
        next_probe = min(backoff + 1, self._slowest_probe)
        self._ending_calm = self._room_for(next_probe)
        return self._length > self._room_for(self._slowest_probe)

    def _room_for(self, probe: int) -> float:
        """Return the seconds for a probe of so many intervals, and for the wait until it begins."""
        return (probe + 1) * self._interval


class LocalClock:
    """Translates the driver's monotonic time into local time, both in seconds.

    Args:
        now: the driver's time.
        config: gives the timing of probes.
        backoff: returns the present `Awareness.backoff`, which lengthens them.

    Attributes:
        is_repeated: whether the last stall was repeated.
    """

    def __init__(self, now: float, config: Config, backoff: Callable[[], int]) -> None:
        self.is_repeated = False
        self._series = StallSeries(config, backoff)
        # Seconds of a repeated stall. With more, one stall could use up the whole wait for an ack.
        self._most_counted = config.probe_timeout / 2
        self._resumed_at = -inf  # in local time
        self._last = now
        self._lost = 0.0
        self._hold_until = -inf

    def enter(self, now: float, due: float | None) -> tuple[float, float]:
        """Return the local time and the length of the stall that just ended, or 0.

        Args:
            now: the driver's monotonic time.
            due: the earliest pending deadline in local time, or None.
        """
        if now < self._hold_until:
            return self._last, 0.0
        local = now - self._lost
        if local < self._last:  # noqa: PLR1730 - every input comes through here
            local = self._last
        if self.is_repeated and due is not None:
            due = max(due, self._resumed_at)  # or each waiting packet would report that stall again
        if due is not None and local - due > STALL_THRESHOLD:
            self._resume(now, local, due)
            return self._last, local - due
        self._last = local
        return local, 0.0

    def _resume(self, now: float, local: float, due: float) -> None:
        """Choose the local time after a stall from `due` to `local`."""
        self.is_repeated = self._series.add(
            calm=max(due, self._last) - self._resumed_at, elapsed=now - self._hold_until
        )
        if self.is_repeated:
            resume_at = min(local, due + self._most_counted)
            self._hold_until = now
        else:
            resume_at = nextafter(due, -inf)
            self._hold_until = now + WAKE_GRACE
        self._last = max(self._last, resume_at)
        self._resumed_at = self._last
        self._lost = self._hold_until - self._last

    @property
    def now(self) -> float:
        """The local time of the last input."""
        return self._last

    def driver_time(self, local: float) -> float:
        """The driver's time at which local time will be `local`, if nothing stalls.

        It suits only deadlines; `gossip.view.timeline` converts past times.
        The result is rounded up. Otherwise the driver could wake just before the deadline and spin.
        """
        at = local + self._lost
        if at - self._lost < local:
            at = nextafter(at, inf)
        return at if at > self._hold_until else self._hold_until  # noqa: FURB136 - as above
