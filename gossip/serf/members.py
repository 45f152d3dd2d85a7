r"""Serf's member list, which combines membership changes and intents into one status.

    (none) --join--> ALIVE --leave intent--> LEAVING --dead, left--> LEFT --reaped--> (none)
                      ^ |  \--left----------------------------------> ^
                 join | | dead                                        | leave intent (force-leave)
                      | v                                             |
                     FAILED -----------------------------------------/   --reaped--> (none)

A member that announces its own departure (membership's LEFT) becomes LEFT even if its leave intent
has not arrived. Serf would report a failure first and correct it later. So does one that is declared
dead after its known end, and LEFT becomes FAILED if we have missed a return; see `gossip.serf.returns`.
"""

from __future__ import annotations

from functools import cached_property
from math import inf
from typing import TYPE_CHECKING

from gossip.events import (
    Emitted,
    Member,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberStatus,
    MemberUpdated,
    OldFailure,
)
from gossip.serf.short_timeouts import LONG_ABSENCE, listed_for
from gossip.serf.tags import announces_restart, tags_of
from gossip.swim.evidence import Change, State
from gossip.swim.members import NodeInfo, Record, Status
from gossip.swim.runtime.sliced_jobs import CHANGES

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Sequence

    from gossip.config import Config
    from gossip.serf.intents import RecentIntents
    from gossip.serf.pool_coordinates import MemberCoordinate
    from gossip.swim.membership import Membership
    from gossip.swim.runtime.sliced_jobs import Job
    from gossip.wire.serf import JoinIntent, LeaveIntent

__all__ = ["MemberRegistry", "SerfMember", "describe_member"]

LEAVING_TIMEOUT = 60.0
"""Seconds after which a leave has either finished or been detected as a failure."""
_STATES = {status: State[status.name] for status in MemberStatus}


def describe_member(info: NodeInfo, status: MemberStatus) -> Member:
    """The public view of a member."""
    versions = info.vsn if len(info.vsn) >= 6 else bytes(6)
    ip, port = info.address
    return Member(info.name, ip, port, tags_of(info.meta), status, *versions[:6])


class SerfMember:
    """Serf's state for one member.

    Attributes:
        gone_at: local time at which it began leaving, left or failed.
    """

    __slots__ = ("coordinate", "gone_at", "info", "status", "status_ltime", "view")

    def __init__(self, info: NodeInfo) -> None:
        self.info = info
        self.status = MemberStatus.NONE
        self.status_ltime = 0
        self.gone_at = 0.0
        self.view: Member | None = None
        self.coordinate: MemberCoordinate | None = None


class MemberRegistry:
    """All members by name, and the events of their changes.

    Args:
        config: supplies the reconnect and tombstone timeouts.
        intents: intents that came before their member.
        emit: receives every event, in order.
        membership: owns the journal and the meter, if changes are to be recorded.

    Attributes:
        reconnect_timeout: seconds until a failed member is forgotten; may change.
    """

    _remembers_absences = False  # for the checkpoints of releases that lack the setting

    def __init__(
        self,
        config: Config,
        intents: RecentIntents,
        emit: Callable[[Emitted, float], None],
        membership: Membership | None = None,
    ) -> None:
        self.reconnect_timeout = config.reconnect_timeout
        self._remembers_absences = config.remember_absences
        self._tombstone_timeout = config.tombstone_timeout
        self._intents = intents
        self._emit = emit
        self._membership = membership
        self._members: dict[str, SerfMember] = {}
        self.counts = dict.fromkeys(MemberStatus, 0)
        self.version = 1
        """Increases with every visible change to the member list."""

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[SerfMember]:
        return iter(self._members.values())

    def get(self, name: str) -> SerfMember | None:
        """Return the member with this name, or None."""
        return self._members.get(name)

    def view(self, member: SerfMember) -> Member:
        """The public view, made once per change."""
        if member.view is None:
            member.view = describe_member(member.info, member.status)
        return member.view

    @cached_property
    def previews(self) -> dict[str, tuple[NodeInfo, Member]]:
        """The views made for admission, until `joined` reuses them. Only a cache, safe to clear."""
        return {}

    def views(self) -> list[Member]:
        """Return all members in the order in which they were first seen."""
        return [self.view(member) for member in self._members.values()]

    def with_status(self, status: MemberStatus) -> list[SerfMember]:
        """Return the members with a status, without a scan if there are none."""
        if not self.counts[status]:
            return []
        return [member for member in self._members.values() if member.status is status]

    # Membership changes

    def joined(self, record: Record, now: float) -> None:
        """A record became alive."""
        member = self._members.get(record.info.name)
        status = MemberStatus.ALIVE
        if member is None:
            member = self._members[record.info.name] = SerfMember(record.info)
            if self._intents.is_leaving(record.info.name):
                status = MemberStatus.LEAVING
                member.gone_at = now
        member.status_ltime = max(member.status_ltime, self._intents.status_time(record.info.name))
        member.info = record.info
        self._set(member, status)
        if preview := self.previews.pop(record.info.name, None):
            info, view = preview
            if info == record.info and view.status is status:
                member.view = view
        self._count("member_join")
        self._emit(MemberJoined(self.view(member), change=self._record(member, now)), now)

    def updated(self, record: Record, now: float) -> None:
        """An alive record changed its meta."""
        member = self._members.get(record.info.name)
        if member is not None:
            member.info = record.info
            self._set(member, member.status)
            self._count("member_update")
            self._emit(MemberUpdated(self.view(member)), now)

    def gone(self, record: Record, now: float) -> None:
        """A record became dead or left."""
        member = self._members.get(record.info.name)
        if member is None:
            return
        if member.status is MemberStatus.LEAVING or (
            member.status is MemberStatus.ALIVE and record.status is Status.LEFT
        ):
            self.list_left(member, now)
        elif member.status is MemberStatus.ALIVE:
            member.gone_at = now
            self._set(member, MemberStatus.FAILED)
            self._count("member_failed")
            self._emit(MemberFailed(self.view(member), change=self._record(member, now)), now)

    def list_left(self, member: SerfMember, now: float) -> None:
        """List a member as left."""
        member.gone_at = now
        self._set(member, MemberStatus.LEFT)
        self._count("member_left")
        self._emit(MemberLeft(self.view(member), change=self._record(member, now)), now)

    def list_failed(self, info: NodeInfo, ltime: int, age: float, now: float) -> None:
        """List a member that is not alive as having failed `age` seconds ago."""
        member = self._members.setdefault(info.name, SerfMember(info))
        member.info, member.gone_at = info, now - age
        member.status_ltime = max(member.status_ltime, ltime)
        self._set(member, MemberStatus.FAILED)
        change = None
        if self._membership is not None:
            planned = announces_restart(self.view(member).tags)
            change = self._membership.journal.old_failure(info.name, age, now, planned=planned)
        self._emit(OldFailure(self.view(member), change=change), now)

    # Intents. The caller has checked that they are newer than the member's status.

    def apply_join(self, member: SerfMember, intent: JoinIntent, now: float) -> None:
        """Apply a join intent, which cancels a pending leave."""
        member.status_ltime = intent.ltime
        if member.status is MemberStatus.LEAVING:
            self._set(member, MemberStatus.ALIVE)
            self._record(member, now)

    def apply_leave(self, member: SerfMember, intent: LeaveIntent, now: float) -> None:
        """Apply a voluntary or forced leave intent."""
        member.status_ltime = intent.ltime
        if member.status is MemberStatus.ALIVE:
            member.gone_at = now
            self._set(member, MemberStatus.LEAVING)
            self._record(member, now)
        elif member.status is MemberStatus.FAILED:
            self.list_left(member, now)

    # Reaping

    def reap(self, job: Job) -> None:
        """Add the step that removes failed and left members whose timeout has expired."""
        self.previews.clear()  # of newcomers that did not join after all
        gone = self.with_status(MemberStatus.FAILED) + self.with_status(MemberStatus.LEFT)
        job.walk(gone, self._reap, CHANGES)

    def _reap(self, members: Sequence[SerfMember], now: float) -> None:
        for member in members:  # each may have returned or been pruned since an earlier slice
            expired = now - member.gone_at > self._timeout(member)
            if expired and self._members.get(member.info.name) is member:
                self.erase(member, now)

    @property
    def outlasts_timeout(self) -> bool:
        """Whether the reconnect timeout is short, and absences are remembered beyond it."""
        return self._remembers_absences and self.reconnect_timeout < LONG_ABSENCE

    def failed_timeout(self, meta: bytes) -> float:
        """Return the seconds until a failed member with these encoded tags is forgotten."""
        if self.outlasts_timeout:
            return listed_for(meta, self.reconnect_timeout)
        return self.reconnect_timeout

    def _timeout(self, member: SerfMember) -> float:
        if member.status is MemberStatus.FAILED:
            return self.failed_timeout(member.info.meta)
        return self._tombstone_timeout if member.status is MemberStatus.LEFT else inf

    def end_stuck_leaves(self, now: float, is_alive: Callable[[str], bool]) -> None:
        """Restore members to ALIVE that are stuck in LEAVING but still answer.

        A leave intent can have the same time as the join intent of the member's next start. Nothing
        else would undo it (compare serf issue 18).
        """
        for member in self.with_status(MemberStatus.LEAVING):
            if now - member.gone_at > LEAVING_TIMEOUT and is_alive(member.info.name):
                self._set(member, MemberStatus.ALIVE)
                self._record(member, now)

    def erase(self, member: SerfMember, now: float) -> None:
        """Forget a member."""
        del self._members[member.info.name]
        self.counts[member.status] -= 1
        self.version += 1
        self._record(member, now, State.FORGOTTEN)
        self._emit(MemberReaped(self.view(member)), now)

    def names(self, status: MemberStatus) -> Iterable[str]:
        """Names of all members of one status."""
        return (member.info.name for member in self.with_status(status))

    def _record(self, member: SerfMember, now: float, state: State | None = None) -> Change | None:
        """Write a member's new status, or `state`, to the journal."""
        if self._membership is None:
            return None
        state = state or _STATES[member.status]
        planned = state is State.FAILED and announces_restart(self.view(member).tags)
        return self._membership.journal.record(member.info.name, state, now, planned=planned)

    def _count(self, counter: str) -> None:
        if self._membership is not None:
            self._membership.meter.count(counter)

    def _set(self, member: SerfMember, status: MemberStatus) -> None:
        if member.status is not MemberStatus.NONE:
            self.counts[member.status] -= 1
        self.counts[status] += 1
        member.status = status
        member.view = None
        self.version += 1
