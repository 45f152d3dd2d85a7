"""Keeps an incident open while a datacenter that is listed as alive answers no probe.

    no entry --the probes fail for `LASTING`--> open --a probe is answered--> returned
                                                  |
                                                  +--it has no server of ours left--> removed

Every server judges by its own probes, so a change of leader neither restarts the count nor leaves an
alarm open. The ID names only the two datacenters, so the servers still send one message.

A silent datacenter is left to the WAN pool, which calls it lost after any ``silence_grace``. If one
is lost while its entry is open, the loss is a second incident: the servers' return ends that one,
and says nothing about their port.
"""

from agent.monitoring.incidents.entry import Entry, identify
from agent.monitoring.incidents.incident import Ending, Kind
from agent.pools.servers import server_of
from gossip.events import MemberStatus
lazy from agent.agent import Agent
lazy from agent.monitoring.incidents.grouping import Grouping
lazy from agent.monitoring.incidents.schedule import Schedule
lazy from agent.monitoring.links import Failure, Links
lazy from agent.pools.wan import WanPool

__all__ = ["UnreachableDatacenters"]

LASTING = 180.0
"""Seconds from the first failed probe to the one that opens the incident."""
MIN_FAILURES = 5
"""Failed probes in a row. Two that lie around a pause of this agent do not show a lasting fault."""


class UnreachableDatacenters:
    """The `datacenter` entries of one server that have `Entry.port`."""

    def __init__(self, agent: Agent, wan: WanPool, links: Links, grouping: Grouping) -> None:
        self._agent = agent
        self._wan = wan
        self._links = links
        self._grouping = grouping
        self._entries = grouping.entries
        stored = self._entries.ledger.entries.values()
        self._open = {one.subject: one for one in stored if one.port and one.end is None}
        self._resumed = set(self._open)  # those that no probe has confirmed since this start

    def update(self, schedule: Schedule) -> None:
        """Open and end entries."""
        if self._agent.leaving:  # it no longer hears all the news of the WAN pool
            return
        self._resumed.difference_update(self._links.failures)
        for entry in list(self._open.values()):
            if ending := self._ending(entry, schedule):
                self._end(entry, ending, schedule.now)
        for name, failure in self._links.failures.items():
            if name not in self._open and self._is_incident(name, failure, schedule):
                self._begin(name, failure)

    def _is_incident(self, name: str, failure: Failure, schedule: Schedule) -> bool:
        if failure.lasted < LASTING or failure.probes < MIN_FAILURES or failure.was_suspected:
            return False
        is_lost = any(entry.subject == name for entry in self._entries.of(Kind.DATACENTER))
        if is_lost or not self._servers_of(name):
            return False
        return not self._grouping.is_lan_cut_off(schedule, failure.since)

    def _servers_of(self, name: str) -> list[str]:
        return [server.name for server in self._agent.servers.of(name) if server.ours]

    def _begin(self, name: str, failure: Failure) -> None:
        key = identify(Kind.DATACENTER, "unreachable", self._entries.datacenter, name)
        start = self._entries.wall_time(failure.since)
        entry = Entry(key, Kind.DATACENTER, self._wan.name, start, subject=name, port=failure.port)
        entry.members = dict.fromkeys(self._servers_of(name), round(start, 3))
        entry.down = set(entry.members)
        self._open[name] = entry
        self._entries.changed(entry)

    def _ending(self, entry: Entry, schedule: Schedule) -> Ending | None:
        """Return why the incident is over, or None if it is not known to be."""
        if entry.subject in self._links.answering:
            return Ending.RETURNED
        if self._remains(entry.subject) or not self._grouping.knows_pool(schedule):
            return None
        # The entry about its loss knows whether the servers were reaped.
        was_reaped = any(
            one.kind is Kind.DATACENTER
            and one.subject == entry.subject
            and one.ending is Ending.GIVEN_UP
            and one.number > entry.number
            for one in self._entries.ledger.entries.values()
        )
        return Ending.GIVEN_UP if was_reaped else Ending.REMOVED

    def _remains(self, name: str) -> bool:
        """Whether a datacenter has a server of ours that runs or may return."""
        members = (
            one for one in self._wan.cluster.members() if one.status is not MemberStatus.LEFT
        )
        is_listed = any(
            one.ours and one.dc == name for one in filter(None, map(server_of, members))
        )
        return is_listed or name in self._wan.returning_datacenters()

    def _end(self, entry: Entry, ending: Ending, now: float) -> None:
        del self._open[entry.subject]
        entry.end = max(entry.start, self._entries.wall_time(now))
        entry.ending = ending
        entry.is_end_unseen = entry.subject in self._resumed
        entry.down.clear()
        self._resumed.discard(entry.subject)
        self._entries.changed(entry)
