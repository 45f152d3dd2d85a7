"""Warns the program when its event loop has not run for long enough to miss probes.

The warning can measure one probe interval too little.
"""

import logging
from collections import deque
from math import inf

__all__ = ["StallLog"]

logger = logging.getLogger(__name__)

MIN_PAUSE = 2.0
"""Seconds between two turns of the driver below which nothing is logged."""
MIN_LATE = 1.0
"""Seconds that a timer must be overdue. Otherwise the pause was mostly idle time."""
PER_MINUTE = 6
"""Most warnings per minute. The ``stalls`` statistic counts every stall."""


class StallLog:
    """Logs the stalls of one member. Call `note_turn` after each turn of its driver."""

    def __init__(self, name: str) -> None:
        self._name = name if name.isprintable() else repr(name)
        self._turn_at = self._due = inf
        self._warned_at: deque[float] = deque([-inf], maxlen=PER_MINUTE)

    def note_turn(self, due: float | None, now: float) -> None:
        """Warn if this turn came far too late, and note when the next one is `due`."""
        # The stall began at an unknown time between the last turn and the timer that it delayed.
        late, pause = now - self._due, now - self._turn_at
        self._turn_at, self._due = now, inf if due is None else due
        if late >= MIN_LATE and pause >= MIN_PAUSE and now - self._warned_at[0] >= 60.0:
            self._warned_at.append(now)
            logger.warning(
                "the event loop stalled for at least %.1f s on %s; "
                "look for a blocking call, a paused process or a lack of CPU",
                min(late, pause),
                self._name,
            )
