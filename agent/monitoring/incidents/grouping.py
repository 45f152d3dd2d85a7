"""Joins the failures of one pool into incidents.

    failure --- waits until the pool settles ---> datacenter, partition or failed --- return ---> ends

An entry never changes its kind. If a failure turns out to be part of something larger, it runs to
its end for the listeners, but is covered: only the larger entry is listed.
Arguments and attributes named `now` or `_at` are monotonic; entries have Unix times.
"""

from __future__ import annotations

from dataclasses import replace
from math import inf
from typing import TYPE_CHECKING

from agent.monitoring.conclusions import PARTITION_WINDOW, cut_off, machine_answers
from agent.monitoring.datacenters import federation_of
from agent.monitoring.incidents.entry import MAX_MEMBERS, Entry, Gap, identify
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.routine import Routine
from agent.pools.flaps import STEADY, WINDOW
from gossip.swim.evidence import State

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from agent.monitoring.incidents.ledger import Ledger
    from agent.pools.pool import Pool
    from gossip.swim.evidence import Change

__all__ = ["RESUME_TIMEOUT", "Grouping"]

SETTLING = 3.0
"""Seconds without another failure after which the waiting ones become incidents."""
MAX_SETTLING = 20.0
"""Seconds that a failure waits at most, while others follow or members are suspect."""
FLAP_SETTLING = 60.0
"""Seconds after which the failure of a flapping member is an incident of its own."""
RESUME_TIMEOUT = 60.0
"""Seconds after the start within which the pool must confirm an incident of the last run."""
MAX_SEPARATE = 3
"""Members that fail or flap together and still get an entry each."""
MAX_OPEN = 256
"""Open failures per pool. More failures are added to the newest entry."""
MAX_EVIDENCE = 8
"""Failures per entry whose evidence is kept."""

_RUNNING = frozenset({State.ALIVE, State.SUSPECT})


class Grouping:
    """The entries of one pool. `update` does all the work.

    Args:
        pool: the pool to follow.
        datacenter: our own. The WAN pool leaves its servers to the LAN pool.
        ledger: takes the entries, and has those of earlier runs.
        wall_time: turns a monotonic time into a Unix time.
        changed: is called for an incident that has opened, changed or ended.
        now: the start of this run.
    """

    def __init__(
        self,
        pool: Pool,
        datacenter: str,
        ledger: Ledger,
        wall_time: Callable[[float], float],
        changed: Callable[[Entry], None],
        *,
        now: float,
    ) -> None:
        self._pool, self._cluster, self._datacenter = pool, pool.cluster, datacenter
        self._ledger, self._wall_time, self._changed = ledger, wall_time, changed
        self._started_at = self._updated_at = now
        self._read = 0
        self._met_at: float | None = None  # when the first other member appeared
        self._waiting: dict[str, Change] = {}  # failures that still last
        self._brief: list[tuple[Change, float]] = []  # those that ended meanwhile, and when
        self._learned_at = -inf  # of an old failure, which the pool may yet contradict
        self._partition: Entry | None = None  # the newest
        self._grown_at = self._healed_at = -inf
        ours = [one for one in ledger.entries.values() if one.pool == pool.name]
        self._routine = Routine(pool.name, ledger)
        self._open = [one for one in ours if one.end is None and one.kind is not Kind.LEADERLESS]
        self._resumed = {name for one in self._open for name in one.down}
        self._due_at = inf

    @property
    def unrecorded_at(self) -> float:
        """The time of the oldest failure that is in no entry yet."""
        return min((one.at for one in self._unsettled() if not one.is_old_failure), default=inf)

    def update(self, now: float) -> float:
        """Bring the entries up to date. Return when to update again, even without a change."""
        changes = self._new_changes(now)
        self._updated_at = now
        if not changes and now < self._due_at and not self._resumed:
            return self._due_at
        self._due_at = inf
        holders = self._holders()
        for change in changes:
            self._take(change, holders)
        if self._resumed:
            self._give_up_resumed(now)
        self._follow_flapping(now)
        self._follow_partitions(now)
        self._settle(now)
        return self._due_at

    def _wait_until(self, at: float, now: float) -> bool:
        """Tell whether `at` is still ahead, and if so, update again then."""
        if now < at:
            self._due_at = min(self._due_at, at)
        return now < at

    # Changes

    def _new_changes(self, now: float) -> list[Change]:
        cluster, read = self._cluster, self._read
        changes, self._read = cluster.changes(read), cluster.changes_version
        if len(changes) < self._read - read:  # a burst has overrun the ring
            first = changes[0].number
            last = (one for one in cluster.last_changes().values() if read < one.number < first)
            changes = sorted(last, key=lambda one: one.number) + changes
            if len(changes) < self._read - read:
                self._ledger.gap(Gap.OVERRUN, *map(self._wall_time, (self._updated_at, now)))
                self._resumed.update(self._holders())  # some may be forgotten by now
        return changes

    def _holders(self) -> dict[str, list[Entry]]:
        """Return the open entries in which each member is down."""
        holders: dict[str, list[Entry]] = {}
        for entry in self._open:
            for name in entry.down if entry.kind is not Kind.FLAPPING else ():
                holders.setdefault(name, []).append(entry)
        return holders

    def _take(self, change: Change, holders: dict[str, list[Entry]]) -> None:
        name, after = change.member, change.after
        if name == self._cluster.config.name or self._is_for_lan(name):
            return
        if after is State.FAILED:
            if name not in holders:
                self._waiting[name] = change
                self._learned_at = self._updated_at if change.is_old_failure else self._learned_at
            return
        self._met_at = self._met_at or change.at
        is_first_contact = change.at <= self._met_at + SETTLING
        if (failure := self._waiting.pop(name, None)) and not failure.is_old_failure:
            self._brief.append((failure, change.at))
        for entry in (held := holders.pop(name, [])):
            entry.is_end_unseen = is_first_contact and name in self._resumed
            self._release(entry, name, change.at, is_back=after in _RUNNING)
        if after is State.LEFT and change.before is not State.NONE:
            self._routine.left(name, self._wall_time(change.at))
        elif after in _RUNNING and change.before in {State.NONE, State.LEFT} and not held:
            # After a restart, the pool that this agent finds again is no news.
            is_rejoin = self._ledger.has_past and self._met_at < self._started_at + RESUME_TIMEOUT
            is_news = not (is_rejoin and is_first_contact)
            self._routine.arrived(name, self._wall_time(change.at), is_news=is_news)

    def _is_for_lan(self, name: str) -> bool:
        return self._pool.history.wan and name.endswith(f".{self._datacenter}")

    # Open incidents

    def _begin(self, kind: Kind, changes: list[Change], subject: str = "") -> Entry:
        first = min((one.member, one.incarnation) for one in changes)
        start = self._wall_time(min(one.at for one in changes))
        key = identify(kind, self._pool.name, self._datacenter, *first)
        self._open.append(entry := Entry(key, kind, self._pool.name, start, subject=subject))
        return entry

    def _add(self, entry: Entry, changes: Iterable[Change]) -> None:
        for change in changes:
            entry.members.setdefault(change.member, round(self._wall_time(change.at), 3))
            entry.down.add(change.member)
            if entry.kind is Kind.FAILED and len(entry.evidence) < MAX_EVIDENCE:
                entry.evidence.append(change)
        self._changed(entry)

    def _release(self, entry: Entry, name: str, at: float, *, is_back: bool = False) -> None:
        """Note that the incident is over for one member."""
        if entry.end is not None:
            return
        entry.down.discard(name)
        if entry.kind is Kind.PARTITION and is_back:
            self._healed_at = at
        if not entry.down or (entry.kind is Kind.DATACENTER and is_back):
            self._end(entry, at)
        else:
            self._changed(entry)

    def _end(self, entry: Entry, at: float) -> None:
        """End an incident. Members that are still down are judged again."""
        self._open.remove(entry)
        entry.end = max(entry.start, self._wall_time(at))
        held, last = self._holders() if entry.down else {}, self._cluster.last_changes()
        for name in sorted(entry.down - held.keys()):
            if name in last and last[name].after is State.FAILED:
                self._waiting[name] = replace(last[name], at=max(at, last[name].at))
        for other in {other for name in entry.down for other in held.get(name, ())}:
            other.is_covered = False
            self._ledger.put(other)
        entry.down.clear()
        self._changed(entry)

    def _give_up_resumed(self, now: float) -> None:
        """End the incidents of members that the pool no longer lists."""
        if self._wait_until(self._started_at + RESUME_TIMEOUT, now) or self._pool.seeds.isolated:
            return
        for name, entries in self._holders().items():
            for entry in entries if self._cluster.state_of(name) is not State.FAILED else ():
                entry.is_end_unseen = True
                self._release(entry, name, now)
        self._resumed.clear()

    def _of(self, kind: Kind) -> list[Entry]:
        return [one for one in self._open if one.kind is kind]

    def _cover(self, larger: Entry) -> None:
        """Take the failures that `larger` includes off the list."""
        for entry in self._ledger.entries.values():
            is_within = entry.kind is Kind.FAILED and (entry.end or inf) >= larger.start - 0.01
            is_ours = is_within and entry.pool == larger.pool and not entry.is_covered
            if is_ours and entry.members.keys() <= larger.members.keys():
                entry.is_covered, larger.start = True, min(larger.start, entry.start)
                self._ledger.put(entry)

    def _follow_flapping(self, now: float) -> None:
        episodes, last = self._pool.history.flapping(), self._cluster.last_changes()
        entries = self._of(Kind.FLAPPING)
        known = {name for entry in entries for name in entry.down}
        for name in sorted(episodes.keys() - known):
            if self._is_for_lan(name):
                continue
            change = replace(last[name], at=episodes[name].returns[0])
            if len(entries) <= MAX_SEPARATE or len(entries[-1].members) >= MAX_MEMBERS:
                entries.append(self._begin(Kind.FLAPPING, [change]))
            self._add(entries[-1], [change])
        for entry in entries:
            if not (still := entry.down & episodes.keys()):
                entry.down.clear()
                at = max((last[name].at for name in entry.members if name in last), default=now)
                self._end(entry, max(at, self._started_at))
                continue
            self._wait_until(min(episodes[name].last_at for name in still) + STEADY, now)
            count = max(episodes[name].count for name in still)
            if (count, still) != (entry.count, entry.down) or not still <= known:
                entry.count, entry.down = count, still
                if not still <= known:
                    self._cover(entry)
                self._changed(entry)

    def _follow_partitions(self, now: float) -> None:
        """End a partition from which most members have returned, and the rest do not."""
        for entry in self._of(Kind.PARTITION):
            is_healed = 2 * len(entry.down) <= len(entry.members) and self._healed_at > -inf
            if is_healed and not self._wait_until(self._healed_at + PARTITION_WINDOW, now):
                self._end(entry, max(self._healed_at, now - PARTITION_WINDOW))

    # Failures that wait

    def _unsettled(self) -> list[Change]:
        flapping = {name for entry in self._of(Kind.FLAPPING) for name in entry.down}
        changes = (*self._waiting.values(), *(change for change, _ in self._brief))
        return [one for one in changes if one.member not in flapping]

    def _settle(self, now: float) -> None:
        flapping = {name for entry in self._of(Kind.FLAPPING) for name in entry.down}
        self._brief = [pair for pair in self._brief if pair[0].member not in flapping]
        for name in sorted(flapping & self._waiting.keys()):
            if not self._wait_until(self._waiting[name].at + FLAP_SETTLING, now):
                self._open_failures([self._waiting.pop(name)])
        if not (changes := sorted(map(self._fuller, self._unsettled()), key=lambda one: one.at)):
            return
        due_at = changes[-1].at + SETTLING
        if not all(map(machine_answers, changes)) and self._cluster.suspects():
            due_at = inf  # they may be on the same side of a partition
        due_at = max(min(due_at, changes[0].at + MAX_SETTLING), self._learned_at + SETTLING)
        if len(changes) < MAX_MEMBERS and self._wait_until(due_at, now):
            return
        ended = {change.number: at for change, at in self._brief}
        self._brief = []
        self._waiting = {name: one for name, one in self._waiting.items() if name in flapping}
        rest = self._open_partition(self._open_datacenters(changes), ended, now)
        self._open_failures([one for one in rest if one.number not in ended])
        brief = [one for one in rest if one.number in ended]
        for group in _groups(brief):
            self._add(entry := self._begin(Kind.FAILED, group), group)
            entry.down.clear()
            self._end(entry, max(ended[one.number] for one in group))

    def _fuller(self, change: Change) -> Change:
        """Add our probe that failed just after the verdict, or an old failure's incarnation."""
        if change.is_old_failure:
            return replace(change, incarnation=self._cluster.failed_incarnation(change.member))
        case = None if change.probe else self._cluster.case_of(change.member)
        return replace(change, probe=case.probe) if case and case.probe else change

    def _open_failures(self, changes: list[Change]) -> None:
        for group in _groups(changes):
            entries = self._of(Kind.FAILED)
            is_added = len(entries) >= MAX_OPEN and len(entries[-1].members) < MAX_MEMBERS
            self._add(entries[-1] if is_added else self._begin(Kind.FAILED, group), group)

    def _open_datacenters(self, changes: list[Change]) -> list[Change]:
        """Open an entry for each newly lost datacenter, and return the other failures."""
        if not self._pool.history.wan:
            return changes
        failed = self._pool.history.census().changes_to(State.FAILED)
        known = {entry.subject: entry for entry in self._of(Kind.DATACENTER)}
        for one in federation_of(self._pool, self._datacenter, lambda _: True).datacenters:
            servers = [change for change in failed if change.member.endswith(f".{one.name}")]
            if one.state == "lost" and servers:
                entry = known.get(one.name) or self._begin(Kind.DATACENTER, servers, one.name)
                if one.name not in known:  # it was lost with its last server
                    entry.start = self._wall_time(servers[-1].at)
                self._add(entry, servers)
                changes = [change for change in changes if change.member not in entry.members]
        return changes

    def _open_partition(
        self, changes: list[Change], ended: dict[int, float], now: float
    ) -> list[Change]:
        """Open or extend a partition if the failures show one, and return the other failures."""
        entry, census = self._partition, self._pool.history.census()
        if entry and (entry.end is None or now - self._healed_at < 2 * MAX_SETTLING):
            # When the parts meet again, the other side's verdicts briefly fail members here.
            changes = [one for one in changes if one.number not in ended or machine_answers(one)]
        grows = entry and entry.end is None and len(entry.members) < MAX_MEMBERS
        if entry and grows and now - self._grown_at < PARTITION_WINDOW:
            lost = [one for one in changes if not (machine_answers(one) or one.is_old_failure)]
        else:
            alone = {name for one in self._of(Kind.FAILED) for name in one.down}
            earlier = [
                self._fuller(census.last[name])
                for name in sorted(alone & census.last.keys())
                if now - census.last[name].at < WINDOW
            ]
            failures = sorted(earlier + changes, key=lambda one: one.at)
            lost = cut_off(failures, len(census.last) - census.counts[State.LEFT])
            if {one.member for one in lost} <= alone or len({one.member for one in lost}) < 2:
                return changes
            entry = self._partition = self._begin(Kind.PARTITION, lost)
            self._healed_at = -inf
        if lost:
            self._grown_at = now
            self._add(entry, lost)
            self._cover(entry)
            here = census.changes_to(State.ALIVE, State.SUSPECT, State.LEAVING)
            entry.count = sum(one.member not in entry.members for one in here)
            lasting = {one.member for one in lost if one.number not in ended}
            for one in sorted(lost, key=lambda one: ended.get(one.number, inf)):
                if one.member not in lasting:
                    self._release(entry, one.member, ended[one.number], is_back=True)
        taken = {one.number for one in lost}
        return [one for one in changes if one.number not in taken]


def _groups(changes: list[Change]) -> list[list[Change]]:
    return [changes] if len(changes) > MAX_SEPARATE else [[one] for one in changes]
