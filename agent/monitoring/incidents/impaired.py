"""Records the members that the overview names for a minute although they do not fail.

Such an entry is no incident, so no receiver hears of it. A calm pool needs no timer for this:
accusations are changes, which wake the tracker, and its heartbeat finds a detour in time.

False accusations count for five minutes, so an entry can outlast its cause by that much. Missed
pings open an entry only after two rounds of probes, which take over a minute with more than 30
members.
"""

from agent.monitoring.incidents.entry import Entry, Symptom, identify
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.open_entries import RUNNING
from agent.pools.detours import SAMPLE_INTERVAL
lazy from agent.monitoring.incidents.open_entries import OpenEntries
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from agent.pools.pool import Pool

__all__ = ["Impaired"]

LASTING = 60.0
"""Seconds for which a member must show one symptom or another."""
MAX_OPEN = 16
"""Open entries. If this agent's own UDP is blocked, every member of the pool has a symptom."""


class Impaired:
    """The impaired members of one pool."""

    def __init__(self, pool: Pool, entries: OpenEntries) -> None:
        self._pool = pool
        self._ledger = entries.ledger
        self._wall_time = entries.wall_time
        self._since: dict[str, float] = {}
        self._open: dict[str, Entry] = {}

    def update(self, schedule: Schedule, *, is_cut_off: bool) -> None:
        """Open and end entries. An agent that `is_cut_off` cannot judge the others."""
        now = schedule.now
        detours = self._pool.history.confirmed_detours()
        symptoms = {} if is_cut_off else self._symptoms(detours)
        self._since = {name: self._since.get(name, detours.get(name, now)) for name in symptoms}
        for name in sorted(self._open.keys() - symptoms.keys()):
            entry = self._open.pop(name)
            entry.end = max(entry.start, self._wall_time(now))
            self._ledger.put(entry)
        for name, since in self._since.items():
            if name in self._open or len(self._open) >= MAX_OPEN:
                continue
            if schedule.waits_until(since + LASTING):
                schedule.waits_until(now + SAMPLE_INTERVAL)  # to notice an interruption
            else:
                self._begin(name, symptoms[name], self._wall_time(since))

    def _symptoms(self, detours: dict[str, float]) -> dict[str, Symptom]:
        """Return the most telling symptom of each running member."""
        cluster = self._pool.cluster
        history = self._pool.history
        found = dict.fromkeys(cluster.suspects(), Symptom.SUSPECT)
        found |= dict.fromkeys(detours, Symptom.DETOUR)
        accusers = history.troubled_accusers()
        if accusers and not history.had_loss():  # loss makes every member accuse others
            found |= dict.fromkeys(accusers, Symptom.ACCUSER)
        return {name: one for name, one in found.items() if cluster.state_of(name) in RUNNING}

    def _begin(self, name: str, symptom: Symptom, start: float) -> None:
        key = identify(Kind.IMPAIRED, name, start)
        entry = Entry(key, Kind.IMPAIRED, self._pool.name, start, subject=symptom)
        entry.members[name] = start
        self._open[name] = entry
        self._ledger.put(entry)
