"""Join and leave intents, which distinguish a deliberate departure from a failure.

An intent that is newer than its member's status is applied and rebroadcast. For an unknown member,
the newest intent is rebroadcast and stored until the member appears.

A running node refutes a leave intent about itself with a newer join intent. The status times in a
push/pull are applied as intents, but not rebroadcast.

A push/pull does not carry the time of a leave. Serf takes the peer's status time plus one, which can
outrank the join intent of a member that has returned. Unlike Serf, we therefore apply such a
`ReportedLeave` only to a member that the membership layer does not hold alive. That layer has merged
the same peer's state just before, and its incarnations tell a return from a leave.

Also unlike Serf, we never raise the time of a leave: not by that one, by later reports, or by the
member's next join intent. A leave whose time kept rising would outrank a later crash.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from gossip.events import MemberStatus
from gossip.serf.leave import Lifecycle
from gossip.serf.repair import MemberRepair
from gossip.swim.evidence import Way
from gossip.swim.members import Status
from gossip.swim.runtime.sliced_jobs import CHANGES, READS
from gossip.wire.messages import UserMessage
from gossip.wire.serf import JoinIntent, LeaveIntent

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from gossip.serf.members import SerfMember
    from gossip.serf.node import Node
    from gossip.serf.repair import Requests
    from gossip.swim.runtime.sliced_jobs import Job
    from gossip.wire.address import Address
    from gossip.wire.serf import StateSync

__all__ = ["Intent", "Intents", "RecentIntents", "ReportedLeave"]

Intent: TypeAlias = JoinIntent | LeaveIntent

MAX_RECENT_INTENTS = 16384
"""Most intents kept for unknown members. The oldest is evicted (Serf has only a time limit)."""


class ReportedLeave(LeaveIntent):
    """A peer's state lists the member as left. This may be about an earlier start of the member."""

    __slots__ = ()


def _status_time(intent: Intent) -> int:
    """Return the status time that an intent gives. A report is one higher only to win a tie."""
    return intent.ltime - 1 if isinstance(intent, ReportedLeave) else intent.ltime


class RecentIntents:
    """The newest intent about each member that is unknown or has left, for a while."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._stored: dict[str, tuple[Intent, float]] = {}

    def __len__(self) -> int:
        return len(self._stored)

    def offer(self, intent: Intent, now: float) -> bool:
        """Store an intent if it is newer than the stored one. Return whether it was."""
        stored = self._stored.pop(intent.node, None)
        if stored is not None and intent.ltime <= stored[0].ltime:
            self._stored[intent.node] = stored
            return False
        if len(self._stored) >= MAX_RECENT_INTENTS:
            del self._stored[next(iter(self._stored))]
        self._stored[intent.node] = (intent, now)
        return True

    def get(self, node: str) -> Intent | None:
        """Return the stored intent for a node, or None."""
        stored = self._stored.get(node)
        return stored[0] if stored is not None else None

    def status_time(self, node: str) -> int:
        """Return the status time of a node's stored intent, or 0."""
        intent = self.get(node)
        return _status_time(intent) if intent else 0

    def is_leaving(self, node: str) -> bool:
        """Whether a node that appears alive has announced a leave. A report is no announcement."""
        intent = self.get(node)
        return isinstance(intent, LeaveIntent) and not isinstance(intent, ReportedLeave)

    def expire(self, now: float) -> None:
        """Drop the intents older than the timeout."""
        for node in [n for n, (_, at) in self._stored.items() if now - at > self._timeout]:
            del self._stored[node]


class Intents:
    """Sends and applies the intents of a `Node`.

    Attributes:
        early: intents that arrived before their member was known.
    """

    def __init__(self, node: Node, requests: Requests) -> None:
        self.early = RecentIntents(node.config.recent_intent_timeout)
        self._node = node
        self._queue = node.membership.dissemination.intents
        self._repair = MemberRepair(
            self._is_missing, node.membership.timers, requests, node.patience
        )

    def receive(self, intent: Intent, data: bytes, source: Address | None, now: float) -> None:
        """Apply a gossiped intent, and rebroadcast its encoding `data` if it is new."""
        if source is not None:  # otherwise its exchange is the origin
            self._node.membership.journal.learning(Way.INTENT, source)
        if self._accept(intent, now):
            self._node.broadcast(self._queue, data, source, now)

    def merge(self, state: StateSync, job: Job) -> None:
        """Add the steps that apply a peer's status times as intents, without rebroadcasting them."""
        left = set(state.left_members)
        stayed = [name for name in state.status_ltimes if name not in left]
        job.walk(state.left_members, partial(self._merge_leaves, state.status_ltimes), CHANGES)
        job.walk(stayed, partial(self._merge_joins, state.status_ltimes), READS)

    def _merge_leaves(self, ltimes: dict[str, int], names: Sequence[str], now: float) -> None:
        node = self._node
        for name in names:
            leave = ReportedLeave(ltimes.get(name, 0) + 1, name)
            if not node.witness(node.member_clock, leave.ltime):
                continue
            record = node.membership.table.get(name)
            if record is not None and node.membership.is_reachable(record):
                self._expect_farewell(leave, now)
                continue
            member = node.members.get(name)
            if member is not None and member.status is MemberStatus.LEFT:
                continue
            if self.apply(leave, now):
                self._follow_suspicion(leave, now)

    def _follow_suspicion(self, leave: ReportedLeave, now: float) -> None:
        """Cancel the reported leave of a suspect if the suspect refutes."""
        node = self._node
        member, record = node.members.get(leave.node), node.membership.table.get(leave.node)
        if member is None or record is None or member.status_ltime != _status_time(leave):
            return
        if record.status is Status.SUSPECT:
            again = partial(self._follow_suspicion, leave)
            node.membership.timers.call_at(now + node.config.gossip_interval, again)
        elif node.membership.is_reachable(record):
            node.members.apply_join(member, JoinIntent(leave.ltime, leave.node), now)

    def _merge_joins(self, ltimes: dict[str, int], names: Sequence[str], now: float) -> None:
        for name in names:
            self._accept(JoinIntent(ltimes[name], name), now)

    def apply(self, intent: Intent, now: float) -> bool:
        """Apply an intent whose time has been witnessed. Return whether it was new."""
        node = self._node
        if node.failures and isinstance(intent, LeaveIntent):
            node.failures.note_leave(intent, now)
            self._expect_farewell(intent, now)
        member = node.members.get(intent.node)
        if member is None:
            if not self.early.offer(intent, now):
                return False
            if isinstance(intent, JoinIntent):
                self._repair.announced(intent.node, now)
            return True
        if intent.ltime <= member.status_ltime:
            return False
        if isinstance(intent, JoinIntent):
            if member.status is MemberStatus.LEFT:  # it applies when the member is alive again
                return self.early.offer(intent, now)
            node.members.apply_join(member, intent, now)
            return True
        if intent.node == node.config.name and node.lifecycle is Lifecycle.ALIVE:
            node.stats["leave_intents_refuted"] += 1
            self.announce_join(now)
            return False
        node.members.apply_leave(member, replace(intent, ltime=_status_time(intent)), now)
        if intent.prune and intent.node != node.config.name:
            self._prune(member, now)
        return True

    def _expect_farewell(self, leave: LeaveIntent, now: float) -> None:
        if failures := self._node.failures:
            failures.returns.expect_farewell(leave.node, _status_time(leave), now)

    def announce_join(self, now: float) -> None:
        """Broadcast a join intent that supersedes earlier intents about this node."""
        node = self._node
        intent = JoinIntent(node.member_clock.increment(), node.config.name)
        self.apply(intent, now)
        node.broadcast(self._queue, intent.encode(), None, now)

    def force_leave(
        self, name: str, now: float, *, prune: bool, on_sent: Callable[[float], None] | None
    ) -> bool:
        """Declare that a member left; see `Node.force_leave`."""
        node = self._node
        trial = UserMessage(LeaveIntent(node.member_clock.time, name, prune=prune).encode())
        is_name = name and node.membership.broadcast_fits(trial.encode())
        if not is_name and node.members.get(name) is None:
            return False
        intent = LeaveIntent(node.member_clock.increment(), name, prune=prune)
        node.membership.journal.learning(Way.INTENT)
        if node.failures:
            node.failures.note_leave(intent, now, is_forced=True)
        self.apply(intent, now)
        if node.membership.table.alive > 1:
            if prune and node.membership.table.alive <= node.config.gossip_nodes:
                # Recently failed members could get every copy, and no push/pull repeats a prune.
                node.membership.send_to_all(UserMessage(intent.encode()).encode())
            node.broadcast(self._queue, intent.encode(), None, now, on_sent=on_sent)
            return True
        if any(record.status is Status.SUSPECT for record in node.membership.table):
            # A suspect may well run, but the caller should not wait for it.
            node.broadcast(self._queue, intent.encode(), None, now)
        if on_sent is not None:
            on_sent(now)
        return True

    def _accept(self, intent: Intent, now: float) -> bool:
        node = self._node
        return node.witness(node.member_clock, intent.ltime) and self.apply(intent, now)

    def _prune(self, member: SerfMember, now: float) -> None:
        members, config = self._node.members, self._node.config
        if member.status is not MemberStatus.LEAVING:
            members.erase(member, now)
            return
        delay = config.broadcast_timeout + config.leave_propagate_delay
        self._node.membership.timers.call_at(now + delay, partial(self._erase_unless_back, member))

    def _erase_unless_back(self, member: SerfMember, now: float) -> None:
        members = self._node.members
        # Serf erases unconditionally. We keep a member that refuted or still answers, because
        # no later message would add it again.
        record = self._node.membership.table.get(member.info.name)
        if members.get(member.info.name) is member and (
            member.status in {MemberStatus.LEAVING, MemberStatus.LEFT}
            and (record is None or record.gone)
        ):
            members.erase(member, now)

    def _is_missing(self, name: str) -> bool:
        """Whether we have a join intent for an unknown member."""
        unknown = self._node.members.get(name) is None
        return unknown and isinstance(self.early.get(name), JoinIntent)
