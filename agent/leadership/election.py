"""Election: which of the servers that may lead a datacenter does. Each of them decides alone, and alike.

    leads ----- another server leads and ranks before us ------> follows that server
      ^                                                            |       ^
      |                                                            |       '--- it failed: nobody leads
      '---- it left, was reaped, or runs and leads no more --------'

A leader that failed is not replaced: it may only be cut off, and would go on writing on its side. Somebody
who knows that it is gone for good says so with ``force-leave``, as for the single bootstrap server of Consul.

News of a server that is gone already can reach a new one through others. So a leader counts only once it
answered: if it fails before that, all is as if nobody had told of it.

Some servers in bootstrap mode tell no claim: those of earlier versions, and genuine Consul servers.
They cannot stop leading, so they rank before all others.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.leadership.claims import Claim, Record, follows, may_lead, rank_of
from agent.pools.servers import tag_port
from gossip.events import MemberStatus

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from agent.leadership.claims import Rank
    from gossip.events import Member

__all__ = ["TURN", "Election"]

TURN = 2.0
"""Seconds that the next in line waits for the one before it. Tags cross a pool in less."""


class Election:
    """The view of one server that may lead.

    Args:
        name: of our node.
        node_id: likewise.
        datacenter: whose servers count.
        record: what was so before.
        in_memory: our catalog ends with our process, so we continue nobody's line and are no successor.

    Attributes:
        record: what is so now; whoever acts on the result of `judge` sets it.
        certain: the last of these records whose leader answered, or in which we lead.
        turn_at: when to judge again if nothing happens before; None if that is not needed.
    """

    def __init__(
        self,
        name: str,
        node_id: str,
        datacenter: str,
        record: Record,
        *,
        in_memory: bool = False,
    ) -> None:
        self.record = self.certain = record
        self.turn_at: float | None = None
        self._name = name
        self._node_id = node_id
        self._datacenter = datacenter
        self._in_memory = in_memory
        self._seen = ""

    def judge(
        self, find: Callable[[str], Member | None], members: Iterable[Member], now: float
    ) -> Record:
        """What should be so, given all members of the pool; the present record if nothing changes.

        Args:
            find: the member of a name.
            members: all of them.
            now: in seconds, on a clock that never jumps.
        """
        rivals = [one for one in members if self._is_rival(one)]
        leaders = [one for one in rivals if not follows(one) and self._would_follow(one)]
        first = min(leaders, key=rank_of, default=None)
        if first is not None and (not self.record.leads or rank_of(first) < self._own_rank):
            self.turn_at = None
            self._seen = first.name
            claimed = None if self._in_memory else Claim.of(first.tags)
            return Record(claimed[0] if claimed else self.record.claim, first.name)
        if self.record.leads:
            return self.record
        leader = find(self.record.leader)
        if leader and leader.status is MemberStatus.FAILED and self.record != self.certain:
            self.turn_at = None
            return self.certain
        turns = self._turns(leader, rivals)
        if turns is None:
            self.turn_at = None
            return self.record
        if self.turn_at is None:
            self.turn_at = now + turns * TURN
        if turns and now < self.turn_at:
            return self.record
        self.turn_at = None
        return Record(self.record.claim.succeeded())

    def give_up(self, name: str) -> bool:
        """Take the leader for gone though the pool never told of it; False if we do not wait for this one."""
        if name != self.record.leader or self._seen == name:
            return False
        self._seen = name
        return True

    def successor(self, members: Iterable[Member]) -> str:
        """Name of the server that leads next when we stop; empty if there is none."""
        claims = [(one, Claim.of(one.tags)) for one in members if self._is_rival(one)]
        waiting = [one for one, claim in claims if claim and not claim[1] and not claim[0].doubtful]
        return min(waiting, key=rank_of).name if waiting else ""

    @property
    def _own_rank(self) -> Rank:
        return self.record.claim.rank(self._node_id, self._name)

    def _is_rival(self, member: Member) -> bool:
        """Whether a member leads our datacenter, or would. Nobody can ask a server without a port."""
        return (
            member.name != self._name
            and member.status is MemberStatus.ALIVE
            and member.tags.get("dc") == self._datacenter
            and may_lead(member)
            and (tag_port(member, "port") > 0 or Claim.of(member.tags) is not None)
        )

    def _would_follow(self, leader: Member) -> bool:
        """Whether we would follow a leader: not one in development mode while we wait for another one."""
        claimed = Claim.of(leader.tags)
        return (
            claimed is None
            or not claimed[0].doubtful
            or self.record.claim.doubtful
            or leader.name == self.record.leader
        )

    def _turns(self, leader: Member | None, rivals: list[Member]) -> int | None:
        """After how many turns we lead instead of the leader; None while it may come back."""
        before = sum(rank_of(one) < self._own_rank for one in rivals)
        if leader is None:
            # After a restart of ours it is unknown until the pool tells of it.
            return before if self._seen == self.record.leader else None
        self._seen = leader.name
        match leader.status:
            case MemberStatus.LEFT:
                return before
            case MemberStatus.ALIVE if not may_lead(leader):
                return before
            case MemberStatus.ALIVE if follows(leader):
                return before + 1  # it follows a server that we may not know yet, or it is leaving
            case _:
                return None
