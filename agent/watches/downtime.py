"""Finds out what became of the members that the handlers knew before this start.

Nothing is reported until the agent has reached its pool. Say that A's handlers knew B to F:

    after its join, A finds                       the handlers get            when
    B alive, also at another address              only the usual join
    that the pool has seen C fail                 member-failed               after `SETTLE_TIME`
    that the pool has seen D leave                member-leave                after `SETTLE_TIME`
    E silent, and no witness of its failure       member-failed               after `PATIENCE`
    no trace of F, which was pruned or reaped     member-leave, member-reap   after `PATIENCE`

The last two rest on a lack of news. A may have met only a newcomer or a rebuilt seed, so the rest
of the pool gets time to find it. Strangers never knew F, so a missing trace counts only once A has
met one of B to E again. F then counts as left, as it does when a running agent misses its events (see
`gossip.serf.coalesce`). Many handlers take no ``member-reap``.

A former worker needs no such witness if its port has shown its end. After a power cut, no member that
knew it may be left.
"""

import asyncio
from contextlib import suppress
from dataclasses import replace
lazy from collections.abc import Callable, Iterable

from agent.watches.merged_events import MemberChange
from gossip.events import MemberFailed, MemberJoined, MemberLeft, MemberReaped, MemberStatus
from gossip.internals import Fate
from gossip.joining.retry import RETURN_WAIT
from gossip.serf.status.awaited import RETURN_TIMEOUT
lazy from gossip.aio import Cluster
lazy from gossip.events import Member, MemberEvent

__all__ = ["Downtime"]

SETTLE_TIME = RETURN_WAIT
"""Seconds from the first contact to the first report. A member that is back has confirmed that by then."""
PATIENCE = float(RETURN_TIMEOUT)
"""Seconds from the first contact until a lack of news counts."""
PATIENCE_WITHOUT_SEED = 180.0
"""The same while a seed has not answered. The pool may be behind it, or it may be gone for good."""
REVIEW_INTERVAL = 5.0
"""Most seconds between two reviews. A doubt can expire without any change of the member list."""


class Downtime:
    """The members of the previous start, until the handlers have heard of each again."""

    def __init__(self, cluster: Cluster, members: Iterable[Member]) -> None:
        self._cluster = cluster
        self._open = {member.name: member for member in members}
        self._former_peers = set(self._open)

    def drop(self, members: Iterable[Member]) -> None:
        """Report nothing about these members, because the handlers have newer news."""
        for member in members:
            self._open.pop(member.name, None)

    def drop_all(self) -> None:
        """Report nothing more."""
        self._open.clear()

    async def run(self, report: Callable[[MemberChange], None]) -> None:
        """Report each departure once. Return when no member is in doubt."""
        cluster, clock = self._cluster, asyncio.get_running_loop().time
        await cluster.joiner.until(lambda: cluster.internals.has_joined or not self._open)
        joined_at = clock()
        await asyncio.sleep(SETTLE_TIME)
        while self._open:
            version = cluster.members_version
            for change in self._review(clock() - joined_at):
                report(change)
            with suppress(TimeoutError):
                async with asyncio.timeout(REVIEW_INTERVAL):
                    if await cluster.members_changed(version) == version:
                        return  # the cluster has closed

    def _review(self, joined_for: float) -> list[MemberChange]:
        """Return the changes that are certain now, and drop their members."""
        cluster = self._cluster
        patience = PATIENCE_WITHOUT_SEED if cluster.joiner.misses_seeds else PATIENCE
        trusts_silence = joined_for >= patience and cluster.count(MemberStatus.ALIVE) > 1
        has_witness = any(map(self._is_alive, self._former_peers))
        left, failed, reaped = [], [], []
        for name, fate in cluster.internals.fates(self._open).items():
            if fate in {Fate.UNHEARD, Fate.NO_TRACE} and not trusts_silence:
                continue
            is_witnessed = has_witness or cluster.internals.is_ended_worker(name)
            if fate is Fate.NO_TRACE and not is_witnessed:
                continue
            member = self._open.pop(name)
            if fate in {Fate.LEFT, Fate.NO_TRACE}:
                left.append(replace(member, status=MemberStatus.LEFT))
            elif fate is not Fate.ALIVE:
                failed.append(replace(member, status=MemberStatus.FAILED))
            if fate is Fate.NO_TRACE:
                reaped.append(left[-1])
            elif fate is Fate.FAILED_AND_REAPED:
                reaped.append(failed[-1])
        kinds: dict[type[MemberEvent], list[Member]] = {
            MemberLeft: left,
            MemberFailed: failed,
            MemberReaped: reaped,
            MemberJoined: self._successors([*left, *failed]),
        }
        return [MemberChange(kind, tuple(members)) for kind, members in kinds.items() if members]

    def _is_alive(self, name: str) -> bool:
        member = self._cluster.member(name)
        return member is not None and member.status is MemberStatus.ALIVE

    def _successors(self, departed: list[Member]) -> list[Member]:
        """Return the live members that have taken over the address of a departed one.

        Their joins are repeated, or a handler that removes addresses would lose them.
        """
        addresses = {(one.addr, one.port) for one in departed}
        members = self._cluster.members() if addresses else []
        alive = (one for one in members if one.status is MemberStatus.ALIVE)
        return [one for one in alive if (one.addr, one.port) in addresses]
