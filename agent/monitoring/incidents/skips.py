"""Keeps an incident open while another datacenter has skipped an event that this one retains.

Every agent of the home datacenter knows the skips. The ID derives from the event and the two
datacenters, so the agents send one message. The list does not say why a skip has left it, so an
incident never ends as `returned`.
"""

from agent.monitoring.incidents.entry import identify
from agent.monitoring.incidents.incident import Ending, Kind
lazy from agent.delivery.debts import Debts, Skip
lazy from agent.monitoring.incidents.entry import Entry
lazy from agent.monitoring.incidents.open_entries import OpenEntries

__all__ = ["SkippedEntries"]

MAX_OPEN = 256
"""Open entries. Further skips wait until one ends."""


class SkippedEntries:
    """The entries of the kind `skipped`, all of which belong to the LAN pool."""

    def __init__(self, debts: Debts, entries: OpenEntries) -> None:
        self._debts = debts
        self._entries = entries
        # The stored entries that the list has not had since this start.
        self._resumed = {entry.id for entry in entries.of(Kind.SKIPPED)}

    def update(self, now: float, *, has_caught_up: bool) -> None:
        """Open and end entries. Until it `has_caught_up`, an agent that has started may lack skips."""
        entries = self._entries
        unrecorded = {self._identify(skip): skip for skip in self._debts.skips()}
        self._resumed.difference_update(unrecorded)
        for entry in entries.of(Kind.SKIPPED):
            skip = unrecorded.pop(entry.id, None)
            if skip is not None:
                self._describe(entry, skip)
            elif has_caught_up or entry.id not in self._resumed:
                entry.is_end_unseen = entry.id in self._resumed
                self._resumed.discard(entry.id)
                entries.end(entry, now, Ending.REMOVED)
        room = max(MAX_OPEN - len(entries.of(Kind.SKIPPED)), 0)
        for key in sorted(unrecorded)[:room]:
            self._describe(entries.begin(Kind.SKIPPED, key, now), unrecorded[key])

    def _identify(self, skip: Skip) -> str:
        return identify(Kind.SKIPPED, self._entries.datacenter, skip.datacenter, skip.name, skip.id)

    def _describe(self, entry: Entry, skip: Skip) -> None:
        facts = skip.datacenter, skip.name, skip.id, skip.reason
        if (entry.subject, entry.event, entry.event_id, entry.cause) != facts:
            entry.subject, entry.event, entry.event_id, entry.cause = facts
            self._entries.changed(entry)
