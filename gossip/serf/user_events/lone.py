"""Ends the gossip of events that a member fired long before it met a pool.

Gossip has no age, so a newcomer in that pool would take those events for new. A push/pull and a
pull tell their age. Serf and Consul cannot pull, so a pool with them gets the gossip after all.
"""

lazy from collections.abc import Callable

from gossip.events import MemberStatus
lazy from gossip.events import UserEvent
lazy from gossip.serf.state import SerfState

__all__ = ["LoneEvents"]

QUEUE_TIME = 2.0
"""Most seconds for which an event waits in the queue of a member whose peers have all left, if it had any."""


class LoneEvents:
    """The events that one node fired alone.

    Args:
        serf: has the members and the queue.
        spread: gossips events, and has members pull from us.
        needs_gossip: says whether a live member cannot pull.
    """

    def __init__(
        self,
        serf: SerfState,
        spread: Callable[[list[UserEvent], float], None],
        needs_gossip: Callable[[], bool],
    ) -> None:
        self._serf = serf
        self._spread = spread
        self._needs_gossip = needs_gossip
        self._queued: list[UserEvent] = []
        self._withdrawn: list[UserEvent] = []

    def note_fired(self, event: UserEvent, now: float) -> None:
        """Note an event of ours that was queued for gossip."""
        if self._is_alone():
            if not self._queued:
                self._serf.membership.timers.call_at(now + QUEUE_TIME, self._withdraw)
            self._queued.append(event)

    def note_contact(self, now: float) -> None:
        """Pass the withdrawn events on, after a push/pull with another member."""
        if self._withdrawn:
            events, self._withdrawn = self._withdrawn, []
            self._spread(events if self._needs_gossip() else [], now)

    def _is_alone(self) -> bool:
        """A failed member may only be cut off, so the gossip waits for it."""
        members = self._serf.members
        return len(members) - members.counts[MemberStatus.LEFT] <= 1

    def _withdraw(self, now: float) -> None:
        serf = self._serf
        events, self._queued = self._queued, []
        if self._is_alone():
            serf.membership.dissemination.events.prune(0, now)
            self._withdrawn = (self._withdrawn + events)[-serf.config.event_buffer :]
