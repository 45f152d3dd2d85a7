"""Keeps an incident open while this agent's datacenter has no leader.

A last survivor opens none for a silent server, because it may itself be cut off.
"""

from math import inf

from agent.monitoring.incidents.entry import Entry, identify
from agent.monitoring.incidents.incident import Ending, Kind
from agent.monitoring.incidents.partitions import Fault
from agent.monitoring.listed_servers import Standing, due_at_of, listed_servers
from gossip.events import MemberStatus
lazy from agent.agent import Agent
lazy from agent.monitoring.incidents.grouping import Grouping
lazy from agent.monitoring.incidents.schedule import Schedule

__all__ = ["Leaderless"]

SETTLING = 5.0
"""Seconds without a leader that make an incident. An ordinary start or handover takes less."""


class Leaderless:
    """Follows the leader. `lan` says whether this agent can see enough to judge."""

    def __init__(self, agent: Agent, lan: Grouping) -> None:
        self._agent = agent
        self._lan = lan
        self._entries = lan.entries
        stored = lan.entries.ledger.entries.values()
        self._entry = next((e for e in stored if e.kind is Kind.LEADERLESS and e.end is None), None)
        self._lacking_since: float | None = None
        self._led_at = -inf  # when this agent last knew a leader
        if self._entry:
            self._entry.servers = listed_servers(agent.lan, agent.servers)

    def update(self, schedule: Schedule) -> None:
        """Open, reword or end the incident."""
        if self._agent.leaving:  # it has resigned, and no longer hears of a successor
            return
        self._open_or_end(schedule)
        if self._entry:
            self._follow_servers(self._entry, schedule)

    def _follow_servers(self, entry: Entry, schedule: Schedule) -> None:
        """Keep the words current: a hold can delay the message until the server is late."""
        lan = self._agent.lan
        servers = listed_servers(lan, self._agent.servers)
        for server in servers:
            if server.standing is Standing.EXPECTED:
                schedule.waits_until(due_at_of(lan, server.name))
        if servers != entry.servers:
            entry.servers = servers
            self._entries.changed(entry)

    def _open_or_end(self, schedule: Schedule) -> None:
        if not self._agent.lacks_leader():
            if self._agent.had_server:
                self._led_at = schedule.now
            self._end(schedule)
            self._lacking_since = None
            return
        servers = [server.name for server in self._agent.servers.lan_members()]
        if self._entry is None and self._lan.is_cut_off(schedule, Fault(servers, self._led_at)):
            self._lacking_since = None  # the leader may be well on the other side
            return
        since = self._lacking_since = self._lacking_since or schedule.now
        if not (self._entry or schedule.waits_until(since + SETTLING) or self._lan.is_undecided):
            self._open(since)

    def _open(self, since: float) -> None:
        servers = self._agent.servers
        datacenter = self._entries.datacenter
        last = self._agent.cluster.last_changes()
        names = sorted(server.name for server in servers.lan_members() if server.name in last)
        key = identify(Kind.LEADERLESS, datacenter, [(n, last[n].incarnation) for n in names])
        start = self._entries.wall_time(since)
        alive = len(servers.of(datacenter))
        self._entry = Entry(key, Kind.LEADERLESS, "lan", start, subject=datacenter, count=alive)
        self._entries.changed(self._entry)

    def _end(self, schedule: Schedule) -> None:
        if (entry := self._entry) is None:
            return
        servers = self._agent.servers
        if self._agent.leader() or servers.of(servers.datacenter):
            entry.ending = Ending.RETURNED
        elif self._lan.knows_pool(schedule) and not self._expects_server():
            entry.ending = Ending.REMOVED  # this agent was restarted in a pool without servers
        else:
            return
        entry.is_end_unseen = self._lacking_since is None
        entry.end = max(entry.start, self._entries.wall_time(schedule.now))
        self._entries.changed(entry)
        self._entry = None

    def _expects_server(self) -> bool:
        return any(m.status is MemberStatus.FAILED for m in self._agent.servers.lan_members())
