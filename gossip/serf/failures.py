"""Keeps failed members listed across restarts, and at members that join later. Serf does neither.

    a verdict --> failure --the member returns--> (none)
                   |   `--reaped--> still stored, so that it is not listed again --> (none)
                   `--it leaves, or is forced to--> end, which outranks the failure --> (none)

Failures and ends are entries of a `FailureTable`, which the snapshot stores. A push/pull carries
only the table's digest. A member whose digest differs fetches the entries that it lacks over TCP.

An *old failure* is one that this process did not witness. It enters Serf's member list and never the
membership layer, so it accuses nobody, and any alive message overrides it.

A *departure* is the end of one of our members that left by itself. It keeps the member's tags, so that
a node that did not see the leave can still address an event to it. A force-leave replaces it with a
newer end without tags, which reaches absent members like any other entry.

A node that has left may start again in another pool. It therefore does not reconnect to the failed
members of its snapshot, and shares them only once it has seen that its pool is the same.
"""

from __future__ import annotations

from functools import cached_property, partial
from itertools import islice
from typing import TYPE_CHECKING

from gossip.errors import WireError
from gossip.events import (
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberReaped,
    MemberStatus,
    MemberUpdated,
)
from gossip.serf.awaited import PRESUMED, Awaited
from gossip.serf.failure_table import Entry, FailureTable, Version
from gossip.serf.intents import ReportedLeave
from gossip.serf.returns import Returns, surely_after
from gossip.serf.short_timeouts import KEPT_TIMEOUTS, remembered_for
from gossip.serf.tags import is_capable
from gossip.swim.evidence import State, Way
from gossip.swim.exchange import RequestExchange
from gossip.swim.members import Status
from gossip.swim.runtime.sliced_jobs import CHANGES, READS, Job
from gossip.swim.validation import reject_reason
from gossip.wire.failures import FailureAnswer, FailureRequest
from gossip.wire.limits import LIST_MAX, U32_MAX
from gossip.wire.messages import Alive
from gossip.wire.serf import LeaveIntent, decode_serf

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from gossip.events import Emitted
    from gossip.serf.members import SerfMember
    from gossip.serf.node import Node
    from gossip.serf.snapshot import Snapshot
    from gossip.swim.exchange import Exchange
    from gossip.swim.members import NodeInfo
    from gossip.wire.failures import Failure
    from gossip.wire.serf import StateSync

__all__ = ["Failures"]

SAME_TIME = 60.0
"""Seconds by which two members may date one failure differently."""
INTENT_LAG = 30.0
"""Seconds by which a member's own leave intent may arrive after the news that it has left."""


class Failures:
    """The failures that a `Node` knows of. Call `restore` once the node has started."""

    # Set by `restore`. Older flight records lack this field.
    _awaited: Awaited | None = None

    def __init__(self, node: Node, snapshot: Snapshot | None) -> None:
        self.table = FailureTable()
        self.returns = Returns(node, announces=True)
        self._node = node
        self._snapshot = snapshot
        self._old: set[str] = set()
        self._from_disk: set[str] = set()  # dated by the wall clock, until a member corrects them
        self._fetching = False

    def is_old(self, name: str) -> bool:
        """Whether this process did not witness a member's failure."""
        return name in self._old

    def may_retry(self, name: str) -> bool:
        """Whether to reconnect to a failed member."""
        entry = self.table.get(name)
        return entry is None or entry.version.retry or name not in self._old

    @property
    def digest(self) -> int:
        """The digest for a push/pull; 0 if there is nothing to fetch from this node."""
        return 0 if self.has_former_pool else self.table.digest

    @property
    def has_former_pool(self) -> bool:
        """Whether an earlier start left a pool, and this one has met none yet."""
        former = self._snapshot.failures.former if self._snapshot else []
        was_always_alone = former == [self._node.config.name] and not any(self.table)
        return bool(former) and not was_always_alone

    @property
    def awaited(self) -> list[str]:
        """The peers of the previous start of which this one has no news yet."""
        return list(self._awaited or ())

    def awaited_tags(self) -> dict[str, dict[str, str]]:
        """Return the last tags of the `awaited` members."""
        return self._awaited.tags() if self._awaited else {}

    # What this node sees

    @cached_property
    def _announced(self) -> set[str]:
        """Listed members whose leave intent came before they left. Older flight records lack it."""
        return set()

    @cached_property
    def returns(self) -> Returns:
        """Tells whether a member has been back since its end. Made here for older flight records."""
        return Returns(self._node, announces=False)

    def end_stale_life(self, name: str, now: float) -> bool:
        """At a verdict: list the member as left if it has not been back since its end.

        Return whether that was so. The end keeps its time, and becomes a departure again if it was one.
        """
        member, end = self._node.members.get(name), self.table.get(name)
        if member is None or member.status is not MemberStatus.ALIVE or end is None or end.info:
            return False
        if not self.returns.is_still_gone(member, end):
            return False
        departed = self.returns.departures.get(name)
        member.status_ltime = end.version.ltime
        self._node.members.list_left(member, now)
        self._store(name, end._replace(departed=departed), now)
        return True

    def note_leave(self, intent: LeaveIntent, now: float, *, is_forced: bool = False) -> None:
        """Note a leave intent that is about to be applied. A forced one ends a departure.

        The message does not say who sent it. In doubt it counts as the member's own: if it was
        forced, the next push/pull brings the end from the node that forced it.
        """
        node = self._node
        name = intent.node
        member = node.members.get(name)
        held = self.table.get(name)
        if isinstance(intent, ReportedLeave):
            return
        if member and is_forced:
            self.returns.saw_leave(name, now)
        if member and member.status is not MemberStatus.LEFT:
            if intent.ltime > member.status_ltime:
                self._announced.add(name)
                self.returns.saw_leave(name, now)
        elif self._is_awaited(name):
            self._stop_awaiting(name)
            self._end(name, max(intent.ltime, held.version.ltime + 1 if held else 0), now)
        elif held and held.departed and intent.ltime > held.version.ltime:
            is_late = node.driver_time(now) - held.at > INTENT_LAG
            if is_forced or intent.prune or is_late or name in self._announced:
                self._end(name, intent.ltime, now)
                self._record_removal(name, now)

    def _record_removal(self, name: str, now: float) -> None:
        """Write the end of a departure to the journal, although the member list stays the same."""
        state = State.LEFT if self._node.members.get(name) else State.FORGOTTEN
        self._node.journal.record(name, state, now)
        self._node.members.version += 1

    def _forget_leave(self, name: str, now: float) -> None:
        """Note that a member is back, or reaped. Each node sees that for itself."""
        self._announced.discard(name)
        if (entry := self.table.get(name)) and entry.departed:
            self.returns.departures[name] = entry.departed
            self._store(name, entry._replace(departed=None), now)

    def observe(self, emit: Callable[[Emitted, float], None], event: Emitted, now: float) -> None:
        """Note a change of the member list, and pass its event on."""
        if isinstance(event, MemberFailed):
            # First, or a torn write could drop the live peer from the snapshot and lack its failure.
            self._note_status(event, now)
            self._stop_awaiting(event.member.name)
        emit(event, now)
        if isinstance(event, MemberJoined):
            self._note_alive(event.member.name, now)
            self._forget_leave(event.member.name, now)
            self._note_status(event, now)
        elif isinstance(event, MemberUpdated):
            self._note_alive(event.member.name, now)
        elif isinstance(event, MemberReaped):
            self._forget_leave(event.member.name, now)
            self.returns.forget(event.member.name)
        elif isinstance(event, MemberLeft):
            self._stop_awaiting(event.member.name)
            self._note_status(event, now)

    def _note_status(self, event: MemberJoined | MemberFailed | MemberLeft, now: float) -> None:
        node, name = self._node, event.member.name
        member, held = node.members.get(name), self.table.get(name)
        self._old.discard(name)
        if member is None or name == node.config.name or isinstance(event, MemberJoined):
            if held and held.info:
                self._remove(name)
        elif isinstance(event, MemberLeft) and held and held.info and name not in self._announced:
            # The time of a reported leave is too high. It would outrank the witnesses' departure.
            self._end(name, held.version.ltime, now)
        elif isinstance(event, MemberLeft):
            ltime = max(member.status_ltime, held.version.ltime if held else 0)
            is_departure = not (held and held.info) and is_capable(member.info.meta)
            self._end(name, ltime, now, member.info if is_departure else None)
        else:
            self._note_verdict(member, held, now)

    def _note_verdict(self, member: SerfMember, held: Entry | None, now: float) -> None:
        node, name = self._node, member.info.name
        if held and not held.info and self.returns.has_outlived(name, held):
            self._outrank(member, held)
        record = node.membership.table.get(name)
        # A Serf member can return without any sign of it, so its status time may be old.
        ltime = max(member.status_ltime, held.version.ltime + 1 if held else 0)
        incarnation = record.incarnation if record else 0
        version = Version(ltime, ended=False, incarnation=incarnation, retry=True)
        self._store(name, Entry.of(version, node.driver_time(now), member.info), now)

    def _outrank(self, member: SerfMember, end: Entry) -> None:
        """Give a member that has outlived an end the status time that it failed to announce."""
        member.status_ltime = max(member.status_ltime, surely_after(end.version.ltime))
        self._node.member_clock.witness(member.status_ltime)  # a force-leave must be newer still

    def note_own_leave(self, now: float) -> None:
        """Note that this node begins to leave."""
        if self._awaited:
            self._awaited.keep_returning(now)

    def _note_alive(self, name: str, now: float) -> None:
        member = self._node.members.get(name)
        if self._awaited and member and name != self._node.config.name:
            self._awaited.note_alive(member.info, now)

    def _is_awaited(self, name: str) -> bool:
        return self._awaited is not None and name in self._awaited

    def _stop_awaiting(self, name: str) -> None:
        if self._awaited:
            self._awaited.forget(name)

    def expire(self, job: Job) -> None:
        """Add the step that removes the entries that nobody can bring back any more."""
        job.walk([name for name, _ in self.table], self._expire, READS)

    def _expire(self, names: Sequence[str], now: float) -> None:
        oldest = self._node.driver_time(now) - self._max_age()
        for name in names:
            entry = self.table.get(name)
            if entry and entry.at < oldest and not (entry.info and self._node.members.get(name)):
                self._remove(name)

    # The snapshot

    def restore(self, now: float) -> None:
        """List the failures of the previous start, and wait for its live peers."""
        node, snapshot = self._node, self._snapshot
        self.returns.started_at = node.driver_time(now)
        if snapshot is None:
            return
        if snapshot.clock:
            node.membership.timers.call_at(now, self._outrank_last_leave)
        self._awaited = Awaited(node, snapshot, self.table, self._learn_stored)
        self._awaited.begin(self._max_age(), now)
        if failures := snapshot.failures.read(node.driver_time(now)):
            job = Job(Way.SNAPSHOT)
            job.walk(failures, self._restore, CHANGES)
            node.membership.slices.add(job, now)

    def _outrank_last_leave(self, _now: float) -> None:
        """Give this node a new status time, which the next push/pull carries.

        A seed sends no join intent. At status time 0, its last leave would end its next failure.
        """
        node = self._node
        own = node.members.get(node.config.name)
        if own and not own.status_ltime:
            own.status_ltime = node.member_clock.time
            node.member_clock.witness(own.status_ltime)

    def _learn_stored(self, failure: Failure, now: float) -> bool:
        """Merge an entry of the snapshot, whose member an earlier start has admitted."""
        return self._learn(failure, now, admitted=True)

    def _restore(self, failures: Sequence[Failure], now: float) -> None:
        node = self._node
        for failure in failures:
            if self.table.get(failure.name):
                continue
            if self._awaited and self._awaited.renew(failure, self._max_age(), now):
                self._from_disk.add(failure.name)  # another member may have renewed it earlier
                continue
            # A wrong wall clock can make a failure look due. Other members must not learn that.
            is_due = failure.addr and self._is_due(failure.meta, failure.age)
            if is_due or not self._learn_stored(failure, now):
                self._remove(failure.name)
            elif failure.name in self._old:
                self._from_disk.add(failure.name)
                node.stats["failures_restored"] += 1

    def _check_pool(self, state: StateSync, now: float) -> None:
        """After a leave, drop the snapshot's entries if the first pool that we meet is another."""
        node, snapshot = self._node, self._snapshot
        if snapshot is None or not snapshot.failures.former:
            return
        others = state.status_ltimes.keys() - {node.config.name}
        # Members that left before this node did are only in the table.
        is_known = any(map(self.table.get, others)) or not others.isdisjoint(
            snapshot.failures.former
        )
        # A member on its own may be a newcomer that joins us.
        if len(others) > 1 and not is_known:
            node.stats["failures_of_another_pool"] += len(self._from_disk)
            if self._awaited:
                self._awaited.forget_all()
            job = Job(Way.EXCHANGE)
            job.walk([name for name, _ in self.table], self._drop, CHANGES)
            job.then(snapshot.failures.forget_former)
            node.membership.slices.add(job, now)
        else:
            snapshot.failures.forget_former(now)

    def _drop(self, names: Sequence[str], now: float) -> None:
        for name in names:
            if name in self._old:
                self._unlist(name, now)
            self._remove(name)

    # Other members

    def compare(self, state: StateSync, now: float) -> None:
        """Fetch from the sender of a merged state, if it may have entries that we lack."""
        node = self._node
        if state.sender == node.config.name:
            return
        self.returns.heard_from(state.sender, now)
        self._check_pool(state, now)
        if state.failures and (
            state.failures != self.table.digest or self._from_disk or self._has_strangers(state)
        ):
            self._fetch(state.sender, now)

    def _has_strangers(self, state: StateSync) -> bool:
        """Whether a state lists an unknown name. Different names can have equal digests."""
        known, left = self._node.members.get, set(state.left_members)
        unknown = (name for name in state.status_ltimes if known(name) is None)
        return any(name not in left and not self.table.get(name) for name in unknown)

    def _fetch(self, peer: str, now: float) -> None:
        membership = self._node.membership
        record = membership.table.get(peer)
        if self._fetching or membership.leaving or not record or not is_capable(record.info.meta):
            return
        known = {name: one.checksum for name, one in self.table if name not in self._from_disk}
        request = FailureRequest(peer, self._max_age(), known).encode()
        exchange = RequestExchange(membership, record.info.address, request, now)
        exchange.on_done(partial(self._fetched, peer, exchange))
        self._fetching = True
        self._node.stats["failure_fetches"] += 1
        membership.dial(exchange)

    def answer(self, request: FailureRequest, now: float) -> bytes | None:
        """Return the entries that a member lacks. None if it means another node at our address."""
        if request.target != self._node.config.name:
            return None
        at, known = self._node.driver_time(now), request.known
        lacking = (
            entry.sent(name, at)
            for name, entry in (self.table if self.digest else ())
            if known.get(name) != entry.checksum and at - entry.at <= request.max_age
        )
        return FailureAnswer(list(islice(lacking, LIST_MAX))).encode()

    def _fetched(self, peer: str, exchange: RequestExchange, _: Exchange, now: float) -> None:
        try:
            answer = decode_serf(exchange.take_answer())
        except WireError:
            answer = None
        if not isinstance(answer, FailureAnswer):
            self._fetching = False
            self._node.stats["failure_fetches_failed"] += 1
            return
        before = self.table.digest, len(self._from_disk)
        is_whole = len(answer.failures) < LIST_MAX
        job = Job(Way.EXCHANGE, exchange.address)
        job.walk(answer.failures, self._merge, CHANGES)
        job.then(partial(self._merged, peer, is_whole, before))
        self._node.membership.slices.add(job, now)

    def _merge(self, failures: Sequence[Failure], now: float) -> None:
        for failure in failures:
            is_awaited = self._is_awaited(failure.name)
            if is_awaited and self._is_open_presumption(failure):
                continue  # the sender may be cut off, so we look for the member ourselves
            if self._learn(failure, now) and is_awaited:
                self._stop_awaiting(failure.name)

    def _is_open_presumption(self, failure: Failure) -> bool:
        """Whether an entry only presumes a failure, and a short timeout has not yet settled it.

        To presume that failure again would list a member that the pool has forgotten.
        """
        if not failure.addr or failure.incarnation != PRESUMED:
            return False
        is_short = self._node.members.outlasts_timeout
        return not (is_short and self._is_due(failure.meta, failure.age))

    def _merged(self, peer: str, is_whole: bool, before: tuple[int, int], now: float) -> None:  # noqa: FBT001 - a step
        self._fetching = False
        if is_whole:
            self._from_disk.clear()
        elif before != (self.table.digest, len(self._from_disk)):
            self._fetch(peer, now)

    # Entries that this process did not witness

    def _learn(self, failure: Failure, now: float, *, admitted: bool = False) -> bool:
        """Merge one entry, and return whether it was news."""
        node, name = self._node, failure.name
        alive = Alive(0, name, failure.addr, failure.port, failure.meta, failure.vsn)
        if failure.addr and (counter := reject_reason(alive, None)):
            node.stats[counter] += 1
            return False
        entry, held = Entry.received(failure, node.driver_time(now)), self.table.get(name)
        if held and (
            entry.version < held.version
            or (entry.version == held.version and name not in self._from_disk)
        ):
            return False
        if failure.age > self._max_age() or not node.witness(node.member_clock, failure.ltime):
            return False
        if not self.table.accepts(name, entry):
            node.stats["failures_dropped"] += 1
            return False
        if entry.info is not None:
            return self._learn_failure(entry, entry.info, now, admitted=admitted)
        if name == node.config.name and not admitted:
            self.returns.refute(entry, now)
        return self._learn_end(name, entry, now)

    def _learn_end(self, name: str, entry: Entry, now: float) -> bool:
        node = self._node
        member, held = node.members.get(name), self.table.get(name)
        if member and held and held.info and self.returns.has_outlived(name, entry):
            self._outrank(member, entry)
            version = held.version._replace(ltime=member.status_ltime)
            self._store(name, Entry.of(version, held.at, held.info), now)
            return True
        if self._unlist(name, now):
            node.stats["failures_ended_elsewhere"] += 1
        self.returns.departures.pop(name, None)
        if entry.departed and member and member.status is MemberStatus.ALIVE:
            self.returns.departures[name] = entry.departed
            entry = entry._replace(departed=None)
        self._store(name, entry, now)
        if held and held.departed and not entry.departed:
            self._record_removal(name, now)
        if entry.departed:
            node.members.version += 1  # wakes the readers of departures
        return True

    def _learn_failure(self, entry: Entry, info: NodeInfo, now: float, *, admitted: bool) -> bool:
        node, name, ltime = self._node, info.name, entry.version.ltime
        member, intent = node.members.get(name), node.intents.early.get(name)
        status = member.status if member else MemberStatus.NONE
        if status in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
            return False
        held = self.table.get(name)
        if member and status is MemberStatus.LEFT:
            left_ltime = max(member.status_ltime, held.version.ltime if held else 0)
            has_left = ltime < surely_after(left_ltime) or self.returns.left_after(name, entry)
        else:
            has_left = member is None and isinstance(intent, LeaveIntent) and intent.ltime > ltime
        if has_left:
            self._end(name, ltime, now)
            return True
        delegate, is_listed = node.membership.delegate, member is not None and member.info == info
        if not (admitted or is_listed) and delegate.admit([delegate.describe(info, Status.DEAD)]):
            node.stats["members_refused"] += 1
            return False
        age = node.driver_time(now) - entry.at
        if is_listed and member and held and held.info and abs(held.at - entry.at) <= SAME_TIME:
            member.status_ltime = max(member.status_ltime, ltime)
            self._store(name, entry._replace(at=held.at), now)
            return True
        self._store(name, entry, now)
        if self._is_due(info.meta, age):
            self._unlist(name, now)
        else:
            self._old.add(name)
            node.stats["failures_learned"] += not admitted
            node.members.list_failed(info, ltime, age, now)
        return True

    def _unlist(self, name: str, now: float) -> bool:
        """Forget a member if it is listed as failed, and return whether it was."""
        member = self._node.members.get(name)
        if member is None or member.status is not MemberStatus.FAILED:
            return False
        self._node.members.erase(member, now)
        return True

    # The table

    def _max_age(self) -> int:
        members = self._node.members
        seconds = KEPT_TIMEOUTS * members.reconnect_timeout
        if members.outlasts_timeout:
            seconds = remembered_for(members.reconnect_timeout, self._node.config.tombstone_timeout)
        return int(min(seconds, U32_MAX))

    def _is_due(self, meta: bytes, age: float) -> bool:
        """Whether a member that failed `age` seconds ago is to be forgotten."""
        return age > self._node.members.failed_timeout(meta)

    def _end(self, name: str, ltime: int, now: float, departed: NodeInfo | None = None) -> None:
        self.returns.departures.pop(name, None)
        end = Entry.of(Version(ltime, ended=True), self._node.driver_time(now))
        self._store(name, end._replace(departed=departed), now)

    def _store(self, name: str, entry: Entry, now: float) -> None:
        if (oldest := self.table.in_the_way(name, entry)) is not None:
            self._node.stats["failures_dropped"] += 1
            if oldest in self._old:  # or other members could grow the list without a bound
                self._unlist(oldest, now)
            self._remove(oldest)
        self.table.put(name, entry)
        self._from_disk.discard(name)
        if entry.info is None:
            self._old.discard(name)
        if self._snapshot is not None:
            at = self._node.driver_time(now)
            self._snapshot.failures.put(entry.sent(name, at), at)

    def _remove(self, name: str) -> None:
        self.table.remove(name)
        self._old.discard(name)
        self._from_disk.discard(name)
        if self._snapshot is not None:
            self._snapshot.failures.remove(name)
