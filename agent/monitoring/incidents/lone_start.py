"""The incident of an agent that has met nobody since its start.

All that it knows of the others is from its disk. They may run well behind a firewall, or with another
key. So instead of calling them failed or missing, it opens a partition whose smaller side is itself.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.monitoring.incidents.entry import LONE_START, MAX_MEMBERS
from agent.monitoring.incidents.incident import Ending, Kind
from gossip.swim.evidence import State

if TYPE_CHECKING:
    from agent.monitoring.incidents.entry import Entry
    from agent.monitoring.incidents.open_entries import OpenEntries
    from agent.pools.pool import Pool

__all__ = ["LoneStart"]


class LoneStart:
    """Keeps that entry. `started_at` is the monotonic time of the agent's start."""

    def __init__(self, pool: Pool, entries: OpenEntries, started_at: float) -> None:
        self._pool = pool
        self._entries = entries
        self._started_at = started_at

    @property
    def entry(self) -> Entry | None:
        """The open entry, which an earlier start may have left."""
        return next((e for e in self._entries.of(Kind.PARTITION) if e.subject == LONE_START), None)

    def add(self, names: list[str]) -> None:
        """Note members that this agent should have met by now."""
        if not names:
            return
        if (entry := self.entry) is None:
            own = self._pool.cluster.config.name
            key = self._entries.identify(Kind.PARTITION, own, LONE_START)
            entry = self._entries.begin(Kind.PARTITION, key, self._started_at)
            entry.subject = LONE_START
            entry.side = [own]
        for name in names:
            if name not in entry.down and len(entry.members) < MAX_MEMBERS:
                self._entries.add_member(entry, name, self._started_at)

    def release_forgotten(self, now: float) -> None:
        """Release those that nobody expects any more. Unlisted members go without a change."""
        if (entry := self.entry) is None:
            return
        absences = self._pool.absences
        for name in sorted(entry.down - absences.expected().keys()):
            if self._pool.cluster.state_of(name) in {State.NONE, State.LEFT}:
                ending = Ending.REMOVED if absences.is_removed(name) else Ending.GIVEN_UP
                self._entries.release(entry, name, now, ending)
