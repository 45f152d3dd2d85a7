"""Tells the crash of a member that has returned from a stale verdict on one that is gone.

An observer that slept through a leave still holds the member alive, says so to others, and soon
declares it dead. A member that returns after its leave and then crashes looks much the same. Two
facts show a return:

* The member's status time is above that of its end. Seeds and pruned members return without a join
  intent, so a member sends one when it hears of its own end.
* The member itself has answered our ping, or sent us its state, since that end. This covers earlier
  releases, and a crash before that intent.

Serf does not refute its end, and its state names no sender. So a verdict on it always counts.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from gossip.events import MemberStatus
from gossip.serf.tags import is_capable

if TYPE_CHECKING:
    from gossip.serf.failure_table import Entry
    from gossip.serf.members import SerfMember
    from gossip.serf.node import Node
    from gossip.swim.members import NodeInfo

__all__ = ["Returns", "surely_after"]

ROUNDING = 2.0
"""Seconds by which an entry may seem too old. Ages are stored and sent in whole seconds."""
BACKLOG_TIME = 1.0
"""Seconds after a stall in which we may still read what was sent during it."""


def surely_after(end_ltime: int) -> int:
    """Return the lowest status time that shows a return.

    The end's time plus one does not. Releases up to 0.9.0 give it to any verdict, also a stale one.
    """
    return end_ltime + 2


class Returns:
    """What a `Node` knows about the return of its listed members.

    Attributes:
        departures: those of members that seem to be back, in case that news is stale.
    """

    def __init__(self, node: Node) -> None:
        self.departures: dict[str, NodeInfo] = {}
        self._node = node
        self._heard_at: dict[str, float] = {}  # in the driver's time, like `Entry.at`
        self._left_at: dict[str, float] = {}
        self._backlog_until = -inf

    def heard_from(self, name: str, now: float) -> None:
        """Note a message that only a running member can have sent."""
        if now >= self._backlog_until:
            self._heard_at[name] = self._node.driver_time(now)

    def saw_leave(self, name: str, now: float) -> None:
        """Note a new leave intent. Unlike a peer's report, it tells when the leave happened."""
        if now >= self._backlog_until:
            self._left_at[name] = self._node.driver_time(now)

    def stalled(self, late: float, now: float) -> None:
        """Distrust the messages that have waited during a stall of `late` seconds."""
        if late > ROUNDING:
            self._backlog_until = now + BACKLOG_TIME

    def forget(self, name: str) -> None:
        """Note that a member is no longer listed."""
        self._heard_at.pop(name, None)
        self._left_at.pop(name, None)
        self.departures.pop(name, None)

    def has_outlived(self, name: str, end: Entry) -> bool:
        """Whether we have heard from a member since this end."""
        return self._heard_at.get(name, -inf) > end.at + ROUNDING

    def left_after(self, name: str, failure: Entry) -> bool:
        """Whether we saw a leave since this failure. Across a cut, it can have the lower status time."""
        return self._left_at.get(name, -inf) > failure.at

    def is_still_gone(self, member: SerfMember, end: Entry) -> bool:
        """Whether a member would have shown its return since this end, and has not."""
        return (
            is_capable(member.info.meta)
            and member.status_ltime <= end.version.ltime
            and not self.has_outlived(member.info.name, end)
        )

    def refute(self, end: Entry, now: float) -> None:
        """Outrank an end of this node, which would otherwise hide its next crash."""
        node = self._node
        own = node.members.get(node.config.name)
        ltime = surely_after(end.version.ltime)
        if own and own.status is MemberStatus.ALIVE and own.status_ltime < ltime:
            node.member_clock.witness(ltime - 1)
            node.intents.announce_join(now)
