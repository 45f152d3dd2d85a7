"""Keeps an incident open for each member that flaps, until it runs steadily or is gone."""

from dataclasses import replace

from agent.monitoring.incidents.entry import MAX_MEMBERS, identify
from agent.monitoring.incidents.incident import Ending, Kind
from agent.monitoring.incidents.open_entries import MAX_SEPARATE, RUNNING
from agent.pools.flaps import STEADY, Flaps
from gossip.swim.evidence import State
lazy from agent.monitoring.incidents.entry import Entry
lazy from agent.monitoring.incidents.open_entries import OpenEntries
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from agent.pools.flaps import Episode
lazy from agent.pools.pool import Pool
lazy from gossip.swim.evidence import Change

__all__ = ["Flapping", "flapping_id"]


def flapping_id(pool: str, datacenter: str, name: str) -> str:
    """Return the ID of a member's flapping. It has no incarnation, as an agent may miss a return."""
    return identify(Kind.FLAPPING, pool, datacenter, name, 0)


class Flapping:
    """The entries of the kind `flapping` in one pool. Times are monotonic."""

    def __init__(self, pool: Pool, entries: OpenEntries, started_at: float) -> None:
        self._pool = pool
        self._entries = entries
        self._started_at = started_at
        # Not the pool's own counts, which include returns that say nothing about the member.
        self._flaps = Flaps()

    def count(self, change: Change) -> None:
        """Count a failure or a return."""
        self._flaps.add(change)

    def note_gone(self, name: str, at: float, ending: Ending) -> None:
        """End the flapping of a failed member that was removed or given up."""
        self._flaps.forget(name)
        for entry in self._entries.of(Kind.FLAPPING):
            if name in entry.down:
                self._entries.release(entry, name, at, ending)

    def update(self, schedule: Schedule) -> None:
        """Open, count and end."""
        episodes = self._flaps.flapping(schedule.now)
        last = self._pool.cluster.last_changes()
        for name in sorted(episodes.keys() - self._entries.down(Kind.FLAPPING)):
            if name in last:
                self._open(replace(last[name], at=episodes[name].returns[0], incarnation=0))
        for entry in self._entries.of(Kind.FLAPPING):
            for name in sorted(entry.down):
                self._follow(entry, name, episodes.get(name), schedule)

    def _open(self, change: Change) -> None:
        others = self._entries.of(Kind.FLAPPING)
        if len(others) <= MAX_SEPARATE or len(others[-1].members) >= MAX_MEMBERS:
            entry = self._entries.begin_with(Kind.FLAPPING, [change])
        else:
            entry = others[-1]
            self._entries.add(entry, [change])
        self._entries.cover(entry)

    def _follow(self, entry: Entry, name: str, episode: Episode | None, schedule: Schedule) -> None:
        if episode:
            schedule.waits_until(episode.last_at + STEADY)
            if entry.stray is None or entry.stray.member == name:
                entry.stray = episode.stray
            if episode.count > entry.count:
                entry.count = episode.count
                self._entries.changed(entry)
            return
        # A restart loses the counts, so this agent must first watch for long enough.
        if schedule.waits_until(self._started_at + STEADY):
            return
        change = self._pool.cluster.last_changes().get(name)
        if change and change.after in RUNNING:
            self._entries.release(entry, name, change.at, Ending.RETURNED)
            return
        is_down = change is not None and change.after is State.FAILED
        if not is_down and name not in self._pool.absences.expected():
            self._entries.release(
                entry, name, change.at if change else schedule.now, Ending.REMOVED
            )
