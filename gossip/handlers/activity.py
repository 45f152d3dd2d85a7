"""Knows for how long no handler of a member has run an event of some name.

A health check says something about a deployment only if it began after the handler's end.
"""

from collections import OrderedDict
from math import inf

__all__ = ["Activity"]

MAX_NAMES = 1024
"""Names whose last end is kept. The others count as having ended with the last one dropped."""


class Activity:
    """The current runs of one member, and the ends of earlier ones. Times are monotonic."""

    def __init__(self) -> None:
        self._running: dict[str, list[str]] = {}  # the event names, by handler
        self._ended_at: OrderedDict[str, float] = OrderedDict()
        self._others_ended_at = -inf

    def begin(self, handler: str, names: list[str]) -> None:
        """Note that a handler gets events with these names."""
        self._running[handler] = names

    def end(self, handler: str, now: float) -> None:
        """Note that a handler's run has ended, if it had begun."""
        for name in self._running.pop(handler, ()):
            self._ended_at[name] = now
            self._ended_at.move_to_end(name)
            if len(self._ended_at) > MAX_NAMES:
                _, self._others_ended_at = self._ended_at.popitem(last=False)

    def is_running(self, name: str) -> bool:
        """Whether a handler is running an event of this name."""
        return any(name in names for names in self._running.values())

    def idle_for(self, name: str, now: float) -> float:
        """Return the seconds since a run of this name ended: 0 during one, infinite without any."""
        if self.is_running(name):
            return 0.0
        return now - self._ended_at.get(name, self._others_ended_at)
