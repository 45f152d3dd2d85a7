"""Tells the crash of a member that has returned from a stale verdict on one that is gone.

An observer that slept through a leave still holds the member alive, says so to others, and soon
declares it dead. A member that returns after its leave and then crashes looks much the same. Two
facts show a return:

* The member's status time is above that of its end. Seeds and pruned members return without a join
  intent, so a member sends one when it hears of its own end.
* The member itself answers our ping, or sends us its state, while we hold that end. We then send
  the intent for it. This covers earlier releases, and a crash before its own intent. To compare the
  end's age with our last contact would not do, because a suspended machine's clock stands still.

Serf does not refute its end, and its state names no sender. So a verdict on it always counts.
"""

from __future__ import annotations

from math import inf
from typing import TYPE_CHECKING

from gossip.events import MemberStatus
from gossip.serf.tags import is_capable
from gossip.wire.serf import JoinIntent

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
FAREWELL_LAG = 10.0
"""Seconds by which a farewell may follow its leave intent, or the report of that leave."""
_GOING = (MemberStatus.LEAVING, MemberStatus.LEFT)


def surely_after(end_ltime: int) -> int:
    """Return the lowest status time that shows a return.

    The end's time plus one does not. Releases up to 0.9.0 give it to any verdict, also a stale one.
    """
    return end_ltime + 2


class Returns:
    """What a `Node` knows about the return of its listed members.

    Args:
        announces: it sends intents. A node in the flight record of an earlier release does not.

    Attributes:
        started_at: the driver's time of this node's start.
        departures: those of members that seem to be back, in case that news is stale.
    """

    def __init__(self, node: Node, *, announces: bool) -> None:
        self.started_at = -inf
        self.departures: dict[str, NodeInfo] = {}
        self._node = node
        self._announces = announces
        self._outlived: dict[str, int] = {}  # of each member that we heard: its end's time, or -1
        self._left_at: dict[str, float] = {}  # in the driver's time, like `Entry.at`
        self._farewells: dict[str, tuple[int, float]] = {}  # a leave's time, and a deadline
        self._backlog_until = -inf

    def heard_from(self, name: str, now: float) -> None:
        """Note a message that only a running member can have sent."""
        node = self._node
        member = node.members.get(name)
        if member is None or member.status in _GOING or now < self._backlog_until:
            return
        self._outlived.setdefault(name, -1)
        end = node.failures.table.get(name) if node.failures else None
        lingers = ROUNDING + node.config.leave_propagate_delay  # it still answers after its leave
        if end is None or end.info or node.driver_time(now) <= end.at + lingers:
            return
        self._outlived[name] = end.version.ltime
        if self._announces and member.status_ltime <= end.version.ltime:
            intent = JoinIntent(surely_after(end.version.ltime), name)
            node.intents.receive(intent, intent.encode(), None, now)

    def saw_leave(self, name: str, now: float) -> None:
        """Note a new leave intent. Unlike a peer's report, it tells when the leave happened."""
        if now >= self._backlog_until:
            self._left_at[name] = self._node.driver_time(now)

    def expect_farewell(self, name: str, ltime: int, now: float) -> None:
        """Note the status time of any leave that we hear of, even an outdated one."""
        if self._node.members.get(name):
            self._farewells[name] = ltime, now + FAREWELL_LAG

    def date_farewell(self, name: str, now: float) -> None:
        """Before a farewell is applied: give it the time of the leave that came with it.

        A farewell has no time, and a member can use an incarnation again. So after a pause we may
        read an old one although we know of the return. With that return's status time, the leave
        would outrank the member's next crash.
        """
        member = self._node.members.get(name)
        ltime, deadline = self._farewells.pop(name, (0, -inf))
        if member is None or member.status is not MemberStatus.ALIVE or now > deadline:
            return
        if surely_after(ltime) <= member.status_ltime:
            self._node.intents.early.offer(JoinIntent(member.status_ltime, name), now)
            member.status_ltime = ltime

    def stalled(self, late: float, now: float) -> None:
        """Distrust the messages that have waited during a stall of `late` seconds."""
        if late > ROUNDING:
            self._backlog_until = now + BACKLOG_TIME

    def forget(self, name: str) -> None:
        """Note that a member is no longer listed."""
        self._outlived.pop(name, None)
        self._left_at.pop(name, None)
        self._farewells.pop(name, None)
        self.departures.pop(name, None)

    def has_outlived(self, name: str, end: Entry) -> bool:
        """Whether we have heard from a member since this end."""
        if name not in self._outlived:
            return False
        return self._outlived[name] >= end.version.ltime or end.at < self.started_at - ROUNDING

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
        is_outranked = own and own.status is MemberStatus.ALIVE and own.status_ltime < ltime
        if is_outranked and self._announces:
            node.member_clock.witness(ltime - 1)
            node.intents.announce_join(now)
