"""Sends a closing member's state to a few peers, if it has just changed its tags or forced a leave.

A close cuts off the gossip of both changes, but a push/pull carries them. Nothing confirms them, so
the member waits only for these exchanges. A change counts for less than 15 s, and A's own leave
cancels only new tags:

    A does             a close would send
    set tags           yes
    wait 15 s          no
    set tags           yes
    leave              no
    force B to leave   yes
"""

from math import inf
lazy from collections.abc import Sequence

lazy from gossip.swim.exchange import Exchange
lazy from gossip.swim.members import Record
lazy from gossip.swim.membership import Membership

__all__ = ["LastChanges"]

STATE_PEERS = 3
"""Live peers that get the state. One may be dead, or about to end."""
STATE_WAIT = 0.9
"""The most seconds that a close waits for those push/pulls."""
RECENT_CHANGE = 15.0
"""Seconds after a change in which a close sends the state. Later, a regular push/pull is near."""


class LastChanges:
    """The recent changes of one node, other than its events."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._tags_set_at = -inf
        self._forced_at = -inf
        self._under_way = 0

    def note_tags(self, now: float) -> None:
        """Note that this node has changed its tags."""
        self._tags_set_at = now

    def note_forced_leave(self, now: float) -> None:
        """Note a force-leave without prune. A state carries no prune."""
        self._forced_at = now

    def are_due(self, now: float) -> bool:
        """Whether a close should send the state. Peers take no tags from a member that has left."""
        has_new_tags = now < self._tags_set_at + RECENT_CHANGE and not self._membership.leaving
        return has_new_tags or now < self._forced_at + RECENT_CHANGE

    @property
    def are_sent(self) -> bool:
        """Whether no push/pull is awaited."""
        return self._under_way <= 0

    def send(self, peers: Sequence[Record], now: float) -> None:
        """Begin a push/pull with each of the first of these peers."""
        for record in peers[:STATE_PEERS]:
            exchange = self._membership.state_exchange.dial(record.info.address, now, join=False)
            exchange.on_done(self._sent)
            self._under_way += 1
        self._membership.timers.call_at(now + STATE_WAIT, self._give_up)

    def _sent(self, _exchange: Exchange, _now: float) -> None:
        self._under_way -= 1

    def _give_up(self, _now: float) -> None:
        self._under_way = 0
