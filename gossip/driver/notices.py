"""Rate-limited logging of a node's notices for the operator."""

import logging
lazy from collections import Counter
lazy from collections.abc import Callable, Iterable

from gossip.swim.outbox import Routine

__all__ = ["NoticeLog"]

logger = logging.getLogger(__name__)

PER_MINUTE = 30
"""Most notices logged per minute, since any host can provoke them. The rest are counted."""


class NoticeLog:
    """Logs the notices of one node and counts the dropped ones in `stats`."""

    def __init__(self, clock: Callable[[], float], stats: Counter[str]) -> None:
        self._clock = clock
        self._stats = stats
        self._minute_ends = 0.0
        self._written = 0

    def write(self, notices: Iterable[str]) -> None:
        """Log notices up to the limit for the current minute."""
        now = self._clock()
        if now >= self._minute_ends:
            self._minute_ends, self._written = now + 60.0, 0
        for notice in notices:
            self._written += 1
            if self._written <= PER_MINUTE:
                # Log the notice as the message, not as an argument. Otherwise a filter for repeated
                # messages would treat all notices as duplicates.
                logger.log(logging.INFO if isinstance(notice, Routine) else logging.WARNING, notice)
            else:
                self._stats["notices_dropped"] += 1
