"""Remembers when the entries arrived that one reader of the event log has yet to deal with."""

import asyncio
from collections import deque
lazy from collections.abc import Callable

__all__ = ["Arrivals"]

RESOLUTION = 1.0
"""Entries that arrive within this many seconds share the time of the first."""
MAX_TIMES = 4096
"""Beyond this many times, every second one is dropped."""


class Arrivals(asyncio.Event):
    """A listener of the log that also notes the time. `end` returns the log's newest position.

    The entries that the log has at first count as having arrived then.
    """

    def __init__(self, end: Callable[[], int]) -> None:
        super().__init__()
        self._end = end
        self._clock = asyncio.get_running_loop().time
        self._times = deque([(end(), self._clock())])  # the last position of each time

    def set(self) -> None:
        """Wake the reader."""
        super().set()
        times, end, now = self._times, self._end(), self._clock()
        if end > times[-1][0]:
            times.append((end, times.pop()[1] if now - times[-1][1] < RESOLUTION else now))
            if len(times) > MAX_TIMES:
                self._times = deque(list(times)[::2])

    def time_of(self, position: int) -> float:
        """Return the loop's time at which an entry arrived."""
        return next((at for last, at in self._times if last >= position), self._clock())

    def forget(self, position: int) -> None:
        """Drop the times of the entries up to a position."""
        while len(self._times) > 1 and self._times[0][0] <= position:
            self._times.popleft()
