"""`Cluster.internals`: the parts of a member that the agent needs, and that are not stable."""

import asyncio
from contextlib import suppress
from enum import Enum, IntEnum, auto
from functools import cached_property
from math import inf
from pathlib import Path
from typing import NamedTuple
lazy from collections import Counter
lazy from collections.abc import Callable, Iterable, Iterator, Sequence

from gossip.datadir.directory import Directory
from gossip.events import Member, MemberStatus, UserEvent
from gossip.retained.retained_events import RetainedEvents
from gossip.serf.status.awaited import PRESUMED, RETURN_TIMEOUT
from gossip.serf.status.members import describe_member
from gossip.serf.tags import is_worker
from gossip.system.waiters import Changes
from gossip.wire.serf import LeaveIntent
lazy from gossip.calls.reports import Reports
lazy from gossip.datadir.directory import Files
lazy from gossip.delivery.last_events import LastEvents
lazy from gossip.joining.former_workers import FormerWorkers
lazy from gossip.serf.status.failure_table import Entry
lazy from gossip.serf.status.failures import SharedFailures
lazy from gossip.swim.members import NodeInfo
lazy from gossip.system.machine import Machine
lazy from gossip.view.insight import PoolInsight
lazy from gossip.view.member_index import MemberIndex
lazy from gossip.view.timeline import Timeline
lazy from gossip.wire.address import Address

__all__ = ["Fate", "Internals"]

FAILURES_WAIT = 2.0
"""Seconds to wait for old failures. They take two round trips, unless their sender has just died."""
REJOIN_WAIT = 2.0
"""Seconds after its start for which a member that is alone expects a former peer to answer."""


class Fate(Enum):
    """What became of a member that was alive before this start."""

    ALIVE = auto()
    FAILED = auto()
    FAILED_AND_REAPED = auto()
    LEFT = auto()
    UNHEARD = auto()
    """It has not left and is silent, but no witness has confirmed a failure."""
    NO_TRACE = auto()
    """It was pruned or reaped, or the members that we have met never knew it."""


class _Fetch(IntEnum):
    """What a running fetch of old failures may bring, or the rejoin that comes before it."""

    NOTHING = 0
    MISSING_FAILURES = 1
    NEWS_OF_AWAITED = 2
    FORMER_POOL = 3


class DepartedMember(NamedTuple):
    """One of our members that left this many `seconds` ago.

    Its protocol versions may be unknown. Its port is 0 if its address is unknown, because a release up
    to 0.9.9 has stored or passed on the departure.
    """

    member: Member
    seconds: float


class LastSeen(NamedTuple):
    """The monotonic time at which a member failed or left, and its encoded tags then."""

    at: float
    meta: bytes


class Internals:
    """The unstable parts of one `gossip.Cluster`.

    Attributes:
        reports: what members say about their runs, services and checks.
        last_events: hands the member's last events over at its close.
        ended_siblings: returns the workers of this host whose process is known to have ended.
        former_workers: finds the workers from before a restart whose process has ended.
        retained_events: keeps the retained events.
        directory: knows whose the files are. The agent adds its own before the start.
        detours: counts the probes that were answered only through a relay or over TCP.
        failure_fetch: tells what a running fetch of old failures may bring; see `_Fetch`.
        lost_address: returns a configured address that the machine no longer has, or "".
        is_log_failing: returns whether the event log has a file that events do not reach.
    """

    def __init__(
        self,
        pool: PoolInsight,
        reports: Reports,
        files: Files,
        stats: Counter[str],
        machine: Callable[[], Machine],
        *,
        last_events: LastEvents,
        timeline: Callable[[], Timeline],
        lost_address: Callable[[], str],
        is_log_failing: Callable[[], bool],
        ended_siblings: Callable[[], set[str]],
        former_workers: FormerWorkers,
    ) -> None:
        self._pool = pool
        self._stats = stats
        self._machine = machine
        self._timeline = timeline
        self.reports = reports
        self.last_events = last_events
        self.lost_address = lost_address
        self.is_log_failing = is_log_failing
        self.ended_siblings = ended_siblings
        self.former_workers = former_workers
        retained = files.event_log and Path(f"{files.event_log}.retained")
        self.retained_events = RetainedEvents(pool, self._capable, reports, retained, stats)
        self.directory = Directory(pool, self.retained_events, files)
        self.detours = Changes(self._count_detours)
        self.failure_fetch = Changes(self._fetch_state)

    @property
    def machine(self) -> Machine:
        """The machine that the member runs on."""
        return self._machine()

    @property
    def timeline(self) -> Timeline:
        """Tells how long ago a past time of this member really was."""
        return self._timeline()

    @cached_property
    def member_index(self) -> MemberIndex:
        """Finds members by name, tag or address without a pass over the pool."""
        return MemberIndex(self._pool.node.members)

    def _capable(self) -> Sequence[str]:
        return self.member_index.capable()

    def _count_detours(self) -> int:
        counters = self._pool.node.membership.meter.counters
        return counters.get("probe_relayed", 0) + counters.get("probe_tcp", 0)

    @property
    def ignores_configured_key(self) -> bool:
        """Whether the keyring in use lacks the configured key, as after a rotation."""
        keys = self._pool.config.keys
        return bool(keys) and keys[0] not in self._pool.gossip_keys()

    @property
    def has_joined(self) -> bool:
        """Whether it has exchanged its state with another member since its start."""
        return self._pool.node.has_joined

    @property
    def is_name_contested(self) -> bool:
        """Whether a process elsewhere answers with this member's name and ID, or is being asked."""
        reclaim = self._pool.node.membership.transitions.name_reclaim
        is_asking = reclaim.step is not None and not reclaim.step.done
        return reclaim.rival is not None or (is_asking and not self.has_joined)

    @property
    def event_gaps_version(self) -> tuple[int, int]:
        """A value that changes whenever this member skips old events, or gives up missing ones."""
        node = self._pool.node
        return node.ring.min_time, node.user_events.ordering.gaps

    def failed_names(self) -> list[str]:
        """Return the names of the failed members, in the order in which they failed."""
        failed = self._pool.node.members.with_status(MemberStatus.FAILED)
        return [member.info.name for member in sorted(failed, key=lambda one: one.gone_at)]

    def old_failures(self) -> set[str]:
        """Return the names of the failed members whose failure this process did not witness."""
        failed = self._pool.node.members.with_status(MemberStatus.FAILED)
        return {one.info.name for one in failed if self._failures.is_old(one.info.name)}

    def name_held_at(self) -> Address | None:
        """Return the failed address at which other members still list this member's name, if any."""
        return self._pool.node.membership.transitions.held_name.address(self.machine.clock())

    @property
    def lacks_failures(self) -> bool:
        """Whether the member list lacks members that may have failed before this one joined."""
        return self._failures.is_incomplete

    async def wait_for_failures(self, seconds: float = inf) -> None:
        """Wait a while for the failures that are fetched after a join. Without any, do not yield.

        The join itself must not wait: a subscription that follows it would miss each `OldFailure`.
        """
        if self._failures.is_completing:
            await self._wait_for_fetch(_Fetch.MISSING_FAILURES, seconds)

    @property
    def expects_former_pool(self) -> bool:
        """Whether it has just started, has met nobody, and is dialing its `awaited` peers."""
        return self._is_alone_with_awaited() and self.reports.uptime < REJOIN_WAIT

    async def wait_for_former_pool(self, seconds: float = inf) -> None:
        """Wait while it `expects_former_pool`. Call this before the other waits."""
        if self.expects_former_pool:
            seconds = min(seconds, REJOIN_WAIT - self.reports.uptime)
            await self._wait_for_fetch(_Fetch.FORMER_POOL, seconds)

    def _is_alone_with_awaited(self) -> bool:
        return not self.has_joined and self._pool.node.rejoining and bool(self._failures.awaited)

    @property
    def expects_news_of_awaited(self) -> bool:
        """Whether a running fetch may show that an `awaited` peer has left while this one was down."""
        return self._failures.is_fetching() and bool(self._failures.awaited)

    async def wait_for_news_of_awaited(self, seconds: float = inf) -> None:
        """Wait a while if it `expects_news_of_awaited`. Call `wait_for_failures` first."""
        if self.expects_news_of_awaited:
            await self._wait_for_fetch(_Fetch.NEWS_OF_AWAITED, seconds)

    async def _wait_for_fetch(self, state: _Fetch, seconds: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(min(seconds, FAILURES_WAIT)):
                await self.failure_fetch.wait(state)

    def _fetch_state(self) -> _Fetch:
        if self._is_alone_with_awaited():
            return _Fetch.FORMER_POOL
        if self._failures.is_completing:
            return _Fetch.MISSING_FAILURES
        return _Fetch.NEWS_OF_AWAITED if self.expects_news_of_awaited else _Fetch.NOTHING

    def undecryptable_callers(self, since: float) -> list[str]:
        """Return a few hosts whose messages could not be decrypted since this monotonic time."""
        callers = self._pool.node.membership.sender.undecryptable_callers
        return sorted(host for host, at in callers if at >= since)

    @property
    def has_former_pool(self) -> bool:
        """Whether it left a pool before this start, and has met none since."""
        return self._failures.has_former_pool

    def former_peers(self) -> list[str]:
        """Return some of the members of that pool. A leave keeps only their names."""
        return self._failures.former_peers

    @property
    def follows_crash(self) -> bool:
        """Whether the previous start left a snapshot, and did not close it."""
        return self._failures.follows_crash

    def peers_at_stop(self) -> set[str]:
        """Return the peers with which the previous start ended. After a leave, see `former_peers`."""
        return self._failures.were_alive.union(self._failures.former_peers)

    def awaited(self) -> list[str]:
        """Return the peers of the previous start that are neither back nor presumed failed yet."""
        return self._failures.awaited

    def is_ended_worker(self, name: str) -> bool:
        """Whether a peer of the previous start was a worker, and its port has shown its end."""
        return self._failures.is_ended_worker(name)

    def is_awaited(self, name: str) -> bool:
        """Whether a name is one of the `awaited` peers."""
        return self._failures.is_awaited(name)

    def suspects(self, name: str) -> bool:
        """Whether this node holds a suspicion of a member, which may be listed as LEAVING."""
        return name in self._pool.node.membership.suspicions

    def unlisted_suspects(self) -> list[Member]:
        """Return the members that the pool suspected at our join, and that we have no news of.

        Their status is LEAVING, since they may be gone for good.
        """
        timeline = self.timeline
        unheard = []
        for info, noted_at in self._pool.node.members.unlisted_suspects():
            entry = self._failures.table.get(info.name)
            # An end from before the suspicion is that of an earlier start.
            is_later = entry and timeline.since_entry(entry) <= timeline.since_local(noted_at)
            if not (is_later or (entry and entry.departed)):
                unheard.append(describe_member(info, MemberStatus.LEAVING))
        return unheard

    def fates(self, names: Iterable[str]) -> dict[str, Fate]:
        """Say what became of former peers. Those of which news is still due are left out."""
        suspects = {member.name for member in self.unlisted_suspects()}
        lacks_failures = self.lacks_failures
        fates = {}
        for name in names:
            fate = self._fate(name)
            is_due = name in suspects or self.is_awaited(name)
            may_be_fetched = lacks_failures and fate in {Fate.UNHEARD, Fate.NO_TRACE}
            if not (is_due or may_be_fetched):
                fates[name] = fate
        return fates

    def _fate(self, name: str) -> Fate:
        member = self._pool.node.members.get(name)
        entry = self._failures.table.get(name)
        if member and member.status is not MemberStatus.FAILED:
            return Fate.LEFT if member.status is MemberStatus.LEFT else Fate.ALIVE
        if member:
            is_presumed = entry is not None and entry.version.incarnation == PRESUMED
            return Fate.UNHEARD if is_presumed else Fate.FAILED
        # A peer's state leaves an intent for each name that it lists and we do not.
        intent = self._pool.node.intents.early.get(name)
        if isinstance(intent, LeaveIntent) or (entry and entry.departed):
            return Fate.LEFT
        if entry and entry.info:
            return Fate.UNHEARD if entry.version.incarnation == PRESUMED else Fate.FAILED_AND_REAPED
        # Serf and Consul show a failed member only by that intent.
        return Fate.UNHEARD if intent and not entry else Fate.NO_TRACE

    def awaited_members(self) -> list[Member]:
        """Return the `awaited` peers. Their status is LEAVING, since they may be gone for good."""
        peers = map(self._failures.awaited_info, self.awaited())
        return [describe_member(info, MemberStatus.LEAVING) for info in peers if info]

    def unheard_peers(self, *, presumed_within: float) -> list[NodeInfo]:
        """Return the `awaited` peers, and the former peers presumed failed in the last seconds."""
        failures = self._failures
        peers = [info for info in map(failures.awaited_info, self.awaited()) if info]
        age = RETURN_TIMEOUT + self._pool.config.silence_grace + presumed_within
        if self.reports.uptime < age:
            for name in sorted(failures.were_alive):
                member = self._pool.node.members.get(name)
                if member and self._fate(name) is Fate.UNHEARD:
                    peers.append(member.info)
        return peers

    def unlisted_meta(self, name: str) -> bytes:
        """Return the encoded tags of an unlisted suspect or an awaited peer; empty for any other."""
        info = self._pool.node.members.unlisted_suspect(name) or self._failures.awaited_info(name)
        return info.meta if info else b""

    def departure(self, name: str) -> DepartedMember | None:
        """Return a member that is not listed, if it left before this one started or joined."""
        entry = self._failures.table.get(name)
        if entry is None or entry.departed is None or self._pool.member(name):
            return None
        seconds = self.left_for(name)
        if seconds is None:
            return None
        return DepartedMember(describe_member(entry.departed, MemberStatus.LEFT), seconds)

    def left_for(self, name: str) -> float | None:
        """Return the seconds since one of our members left by itself, whether it is listed or not.

        None if it did not, has been back, or was forced to leave or reaped since.
        """
        entry = self._failures.table.get(name)
        if entry is None or entry.departed is None:
            return None
        seconds = self.timeline.since_entry(entry)
        return seconds if seconds <= self._pool.node.members.left_timeout(entry.departed) else None

    def age_of_late_end(self, name: str) -> float:
        """Return the seconds since a leave whose news waited during our stall; 0 for any other."""
        entry = self._failures.table.get(name)
        if entry is None or entry.info or name not in self._failures.late_ends:
            return 0.0
        return self.timeline.since_entry(entry)

    def seconds_since_gone(self, name: str) -> float:
        """Return `Cluster.gone_for` together with this member's stalls and suspensions."""
        member = self._pool.node.members.get(name)
        if member is None or member.status is MemberStatus.ALIVE:
            return 0.0
        return max(self.timeline.since_local(member.gone_at), 0.0)

    def has_failed_anew(self, name: str) -> bool:
        """Whether a failed member has returned and failed again while this node was not looking."""
        return self._failures.has_failed_anew(name)

    def is_worker(self, name: str) -> bool:
        """Whether a listed or departed member is a worker, whose name never returns."""
        if member := self._pool.node.members.get(name):
            return is_worker(member.info.meta)
        entry = self._failures.table.get(name)
        return bool(entry and entry.departed and is_worker(entry.departed.meta))

    def departures(self) -> list[DepartedMember]:
        """Return each `departure`."""
        table = self._failures.table
        return [found for name, _ in table if (found := self.departure(name))]

    def last_seen(self, name: str) -> LastSeen | None:
        """Return the last state of a member that is listed as failed, or that `left_for` knows."""
        entry = self._failures.table.get(name)
        if entry and entry.info and self._pool.node.members.get(name):
            return LastSeen(_monotonic_time(entry), entry.info.meta)
        if entry and entry.departed and self.left_for(name) is not None:
            return LastSeen(_monotonic_time(entry), entry.departed.meta)
        return None

    def last_seen_with(self, text: bytes) -> Iterator[tuple[str, LastSeen]]:
        """Yield each `last_seen` whose encoded tags contain `text`. Live members cost nothing."""
        for name, entry in self._failures.table:
            info = entry.info or entry.departed
            if info and text in info.meta and (seen := self.last_seen(name)):
                yield name, seen

    def was_removed(self, name: str) -> bool:
        """Whether the failure or departure of an absent member was recently ended by a force-leave."""
        entry = self._failures.table.get(name)
        if entry is None or entry.info or entry.departed:
            return False
        # A reaped departure leaves the same entry, but is unlisted and about a tombstone timeout old.
        member = self._pool.node.members.get(name)
        if member and member.status is MemberStatus.LEFT:
            return True
        return self.timeline.since_entry(entry) < 0.9 * self._pool.config.tombstone_timeout

    def removed_names(self) -> list[str]:
        """Return the names for which `was_removed` holds. A pruned member is among them."""
        return [name for name, _ in self._failures.table if self.was_removed(name)]

    def age_of(self, series: bytes, seq: int, name: str | None = None) -> float:
        """Return the seconds since an event was fired or arrived, whichever seems longer ago.

        The sender's clock may be wrong, and the event may have come late. An expired one gives infinity.
        With its gossiped `name`, the search skips the events of other names.
        """
        for number, (at, entry) in self._pool.feed.unexpired(name):
            if isinstance(entry, UserEvent) and (entry.run, entry.seq) == (series, seq):
                by_date = self._machine().wall() - (entry.fired_at or 0.0)
                later_leavers = self._failures.late_ends.read_after(number)
                by_leaves = map(self.age_of_late_end, later_leavers)
                return max(self.timeline.since_local(at), by_date, *by_leaves)
        return inf

    def with_ages(self, name: str) -> Iterator[tuple[UserEvent, float]]:
        """Yield the unexpired events of a gossiped name, newest first, with the least age of each.

        Unlike `age_of`, this trusts no date. Do not await in between.
        """
        node = self._pool.node
        now = node.event_log.ages.birth(0.0, node.local_time)
        now += self.timeline.since_local(node.local_time)
        for _, (at, entry) in self._pool.feed.unexpired(name):
            if isinstance(entry, UserEvent):
                yield entry, now - entry.born if entry.run else self.timeline.since_local(at)

    @property
    def log_reach(self) -> float:
        """The seconds for which the event log has the pool's events, as far as it can tell."""
        config, entries = self._pool.config, self._pool.node.event_log.entries
        reach = config.event_retention
        if 2 * entries.size > config.event_log_size:  # it may have had to drop some early
            reach = min(reach, self.timeline.since_local(entries.retained[0][0]))
        return min(reach, self.reports.uptime) if self.has_new_log else reach

    @property
    def has_new_log(self) -> bool:
        """Whether the event log knows of no earlier start, as on a new disk."""
        return not self._pool.node.event_log.entries.starts

    def incarnation_of(self, name: str) -> int:
        """Return the incarnation of a live member; 0 if it is unknown."""
        record = self._pool.node.membership.table.get(name)
        return record.incarnation if record else 0

    @property
    def event_time(self) -> int:
        """The time of the Lamport clock for user events."""
        return self._pool.node.event_clock.time

    @property
    def event_log_errors(self) -> int:
        """The number of failed attempts to open or write the event log since the start."""
        return self._stats["event_log_errors"]

    @property
    def _failures(self) -> SharedFailures:
        return self._pool.node.failures


def _monotonic_time(entry: Entry) -> float:
    """Return an entry's time for timers. A suspension lengthens those, like all others."""
    return entry.at + entry.slept
