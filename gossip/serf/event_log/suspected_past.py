"""Keeps the events that `Past.era` finds unclear, and names the senders of those that it skips."""

lazy from collections.abc import Callable

from gossip.serf.user_events.ring import MAX_BUFFERED_EVENTS
from gossip.wire.limits import PUSH_PULL_NODES_MAX
lazy from gossip.events import UserEvent
lazy from gossip.serf.event_log.pulls import Pulls
lazy from gossip.swim.runtime.timers import Timers
lazy from gossip.wire.user_event import Stamp

__all__ = ["SuspectedPast"]

AGE_WAIT = 5.0
"""Seconds that an unclear event waits for a pull to tell its age."""
MAX_EXTRA_WAIT = 30.0
"""Most seconds that it waits longer for a stuck pull. After a minute, it would count as missed."""
NOTICE_INTERVAL = 5.0
"""Least seconds between two notices, so that the log's limit on notices drops no name."""


class SuspectedPast:
    """What follows from one node's clock test.

    Args:
        timers: the node's.
        pulls: tell the ages.
        pull_timeout: the seconds after which a stuck pull ends.
        notice: writes a line for the operator.
        offer: gets an event whose wait is over, its stamp, the time of its series' last event, and
            the present time.
    """

    def __init__(
        self,
        timers: Timers,
        pulls: Pulls,
        pull_timeout: float,
        notice: Callable[[str], None],
        offer: Callable[[UserEvent, Stamp, float, float], object],
    ) -> None:
        self._timers = timers
        self._pulls = pulls
        self._extra_wait = min(pull_timeout, MAX_EXTRA_WAIT)
        self._notice = notice
        self._offer = offer
        self._waiting: dict[Stamp, tuple[UserEvent, float]] = {}  # the oldest first
        self._named: set[str] = set()
        self._to_name: list[str] = []
        self._is_naming = False

    def wait(self, event: UserEvent, stamp: Stamp, last_at: float, now: float) -> bool:
        """Offer an event when a pull has had its chance. Return False if too many are waiting."""
        if stamp in self._waiting:
            return True
        if len(self._waiting) >= MAX_BUFFERED_EVENTS:
            return False
        self._waiting[stamp] = event, last_at
        self._timers.call_at(now + AGE_WAIT, self._end_wait)
        return True

    def _end_wait(self, now: float) -> None:
        """Release one event, or extend its wait once if a pull is still open.

        Pulls that are stuck, as when a black hole has just ended, delay the one that tells the age.
        """
        if self._pulls.is_running:
            self._timers.call_at(now + self._extra_wait, self._release_oldest)
        else:
            self._release_oldest(now)

    def _release_oldest(self, now: float) -> None:
        stamp = next(iter(self._waiting))
        event, last_at = self._waiting.pop(stamp)
        self._offer(event, stamp, last_at, now)  # a duplicate, if a pull has decided meanwhile

    def note_skip(self, sender: str, now: float) -> None:
        """Name a sender in the log, once. With wrong clocks, that is the only trace of a loss."""
        if sender in self._named or len(self._named) >= PUSH_PULL_NODES_MAX:
            return
        self._named.add(sender)
        self._to_name.append(sender)
        if not self._is_naming:
            self._is_naming = True
            self._timers.call_at(now, self._name_senders)

    def _name_senders(self, now: float) -> None:
        senders, self._to_name = sorted(self._to_name), []
        self._is_naming = bool(senders)
        if senders:
            self._notice(
                "skipping events whose age and date are from before this member joined;"
                f" their senders: {', '.join(senders)}"
            )
            self._timers.call_at(now + NOTICE_INTERVAL, self._name_senders)
