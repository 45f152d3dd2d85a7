"""The incident of an agent that has met nobody since its start.

All that it knows of the others is from its disk. They may run well behind a firewall, or with another
key. So instead of calling them failed or missing, it opens a partition whose smaller side is itself.
If a member refuses its join, as that of a clone, the entry gives that reason instead of a guess.

A new machine knows no names, but only seeds. If those do not admit it, that is a *lockout*: the same
entry without members.

A lockout is resolved when the machine joins, and closed if its seeds are removed. An agent whose
only seed is itself reports nothing. Once a former peer is back, the agent reports those that are
still down. Several agents that restart behind one firewall cannot tell it from a pool that has not
booted. So they report the others, and add that they may be cut off themselves.
"""

from agent.monitoring.conclusions import refused_join
from agent.monitoring.incidents.entry import LONE_START, MAX_MEMBERS
from agent.monitoring.incidents.incident import Ending, Kind
from gossip.events import MemberStatus
from gossip.swim.evidence import State
lazy from agent.monitoring import reach
lazy from agent.monitoring.incidents.entry import Entry
lazy from agent.monitoring.incidents.open_entries import OpenEntries
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from agent.pools.pool import Pool

__all__ = ["LoneStart"]

LOCKOUT_AFTER = 300.0
"""Seconds until a lockout is reported. The first machine of a new fleet waits for the others."""
GIVE_UP_AFTER = 60.0
"""Seconds after a start in which a pool may still find an agent whose seeds were removed."""


class LoneStart:
    """Keeps that entry. `started_at` is the monotonic time of the agent's start."""

    def __init__(self, pool: Pool, entries: OpenEntries, started_at: float) -> None:
        self._pool = pool
        self._entries = entries
        self._started_at = started_at
        self._had_entry = False

    @property
    def entry(self) -> Entry | None:
        """The open entry, which an earlier start may have left."""
        return next((e for e in self._entries.of(Kind.PARTITION) if e.subject == LONE_START), None)

    def add(self, names: list[str]) -> None:
        """Note members that this agent should have met by now."""
        if not names:
            return
        entry = self.entry or self._begin()
        for name in names:
            if name not in entry.down and len(entry.members) < MAX_MEMBERS:
                self._entries.add_member(entry, name, self._started_at)

    def follow_seeds(self, schedule: Schedule) -> None:
        """Open or close a lockout, and explain the entry. Call it while the agent has met nobody."""
        entry = self.entry
        self._had_entry |= entry is not None
        if entry is None:
            if self._had_entry or schedule.waits_until(self._started_at + LOCKOUT_AFTER):
                return
            cluster = self._pool.cluster
            # The seed of a clone with its original's name has answered, and so is not missed.
            is_left_out = cluster.joiner.misses_seeds or cluster.internals.is_name_contested
            if not is_left_out or self._awaits_members():
                return
            entry = self._begin()
            self._entries.changed(entry)
        if not entry.is_lockout or self._pool.cluster.internals.is_name_contested:
            entry.lockout = self._refusal()
        elif self._pool.seeds.is_joining:
            entry.lockout = self._explanation()
        elif not schedule.waits_until(self._started_at + GIVE_UP_AFTER):  # its seeds were removed
            self._entries.end(entry, schedule.now)
            entry.ending = Ending.GIVEN_UP
            self._entries.changed(entry)

    def _awaits_members(self) -> bool:
        """Tell whether the agent knows names. Their absence is planned, or is reported by name."""
        cluster = self._pool.cluster
        return bool(
            self._pool.absences.expected()
            or cluster.internals.awaited()
            or cluster.count(MemberStatus.FAILED)
        )

    def _explanation(self) -> tuple[str, str] | None:
        """Return the reason and the next step of the overview."""
        pool = self._pool
        if (finding := reach.Reach(pool, pool.history.census()).finding) is None:
            return None
        finding = reach.with_callers(reach.with_cause(finding, pool, may_name=True), pool)
        return finding.reason, finding.next

    def _refusal(self) -> tuple[str, str] | None:
        """Return why a join was refused, and the next step. A refusal shows that the network works."""
        refusal = self._pool.seeds.recent_refusal
        if refusal is None or refusal.dialed is None:
            return None
        story = refused_join("this agent", refusal.dialed, refusal.reason, may_name=True)
        return story.text, story.next

    def _begin(self) -> Entry:
        own = self._pool.cluster.config.name
        key = self._entries.identify(Kind.PARTITION, own, LONE_START)
        entry = self._entries.begin(Kind.PARTITION, key, self._started_at)
        entry.subject = LONE_START
        entry.side = [own]
        self._had_entry = True
        return entry

    def release_forgotten(self, now: float) -> None:
        """Release those that nobody expects any more. Unlisted members go without a change."""
        if (entry := self.entry) is None:
            return
        absences = self._pool.absences
        for name in sorted(entry.down - absences.expected().keys()):
            if self._pool.cluster.state_of(name) in {State.NONE, State.LEFT}:
                ending = Ending.REMOVED if absences.is_removed(name) else Ending.GIVEN_UP
                self._entries.release(entry, name, now, ending)
