"""Follows an agent's pools, its leader and its own clock, and records what happens.

A calm agent wakes once per `HEARTBEAT`, to record that it was still running.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING

from agent.monitoring.incidents.entry import Entry, Gap, identify
from agent.monitoring.incidents.grouping import RESUME_TIMEOUT, Grouping
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.incidents.ledger import Ledger
from agent.monitoring.incidents.wording import describe
from gossip.system.machine import machine_of

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.agent import Agent
    from agent.monitoring.incidents.incident import Incident
    from gossip.system.tasks import Tasks

__all__ = ["Tracker"]

log = logging.getLogger(__name__)

HEARTBEAT = 30.0
"""Seconds between writes. With the time that a failure may wait, this stays below a minute."""
MIN_PAUSE = 0.25
"""Seconds between two updates at least, so that a burst of changes shares one."""
MIN_GAP = 5.0
"""The shortest stall or step of the clock that is recorded, in seconds."""
LEADER_SETTLING = 5.0
"""Seconds without a leader that make an incident. An ordinary start or handover takes less."""
EXPIRY_INTERVAL = 3600.0
"""Seconds between removals of old entries. A clock that is wrong for less time removes none."""


class Tracker:
    """The history of one agent.

    Attributes:
        listeners: called on the loop when an incident opens, changes or ends. One that ended while
            it settled is reported once, with its end. Resumed ones are in `current` after `start`.
        own: the agent's name.
    """

    def __init__(self, agent: Agent, tasks: Tasks) -> None:
        self.listeners: list[Callable[[Incident], None]] = []
        self.own = agent.config.node_name
        self._agent, self._tasks, self._machine = agent, tasks, machine_of()
        self.ledger = Ledger(agent.config.history_path, self._machine)
        self._groupings: list[Grouping] = []
        self._news: dict[int, Entry] = {}
        self._wake = asyncio.Event()
        self._started_at = self._updated_at = self._stalled_at = now = self._machine.clock()
        self._offset = self._machine.wall() - now
        self._save_at, self._expire_at = now, now + EXPIRY_INTERVAL
        self._leaderless: Entry | None = None
        self._leaderless_at: float | None = None  # since when this run has seen no leader
        self._stall: Entry | None = None

    async def start(self) -> None:
        """Read the stored history, and follow the agent, which has started."""
        agent, ledger = self._agent, self.ledger
        await ledger.load()
        now = self._started_at = self._updated_at = self._stalled_at = self._machine.clock()
        pools = {pool.name for pool in agent.pools}
        for entry in list(ledger.entries.values()):
            if entry.end is None and entry.kind is Kind.LEADERLESS:
                self._leaderless = entry
            elif entry.end is None and entry.pool not in pools:  # a gap, or a pool that is off now
                entry.end = max(entry.start, self.now())
                ledger.put(entry)
        agent.events.on_event = ledger.mark
        for pool in agent.pools:
            grouping = Grouping(
                pool, agent.config.datacenter, ledger, self.wall_time, self._changed, now=now
            )
            self._groupings.append(grouping)
            self._tasks.spawn(self._wake_on(pool.cluster.changed))
        self._tasks.spawn(self._wake_on(agent.cluster.members_changed))  # tags name the leader
        self._tasks.spawn(self._run())

    async def close(self) -> None:
        """Record the stop. Call it after the tasks were cancelled. Idempotent."""
        self.listeners.clear()
        if self._groupings:
            self._update()
        seen, self._groupings = self._seen(), []
        await self.ledger.close(seen)

    def current(self) -> list[Incident]:
        """Return the open incidents, in the order in which they opened."""
        entries = (one for one in self.ledger.entries.values() if one.end is None)
        return [describe(one, self.own, self.now()) for one in entries if one.kind.is_incident]

    def refresh(self) -> None:
        """Bring the entries up to date for a reader."""
        if self._groupings:
            self._update()
            self._wake.set()  # the time of the next update may have changed

    def now(self) -> float:
        """Return the Unix time."""
        return self._machine.wall()

    def wall_time(self, at: float) -> float:
        """Return a monotonic time as a Unix time."""
        return at + self._offset

    async def _wake_on(self, changed: Callable[[int], Awaitable[int]]) -> None:
        seen = -1
        while (version := await changed(seen)) != seen:
            seen = version
            self._wake.set()

    async def _run(self) -> None:
        while True:
            self._wake.clear()
            due_at = self._update()
            with suppress(TimeoutError):
                async with asyncio.timeout(due_at - self._machine.clock() + 0.01):
                    await self._wake.wait()
                await asyncio.sleep(MIN_PAUSE)

    def _update(self) -> float:
        """Record and report what has happened, and return when to update again."""
        now = self._machine.clock()
        self._follow_clock(now)
        due_at = min(self._follow_leader(now), *(one.update(now) for one in self._groupings))
        news, self._news = self._news, {}
        if now >= self._expire_at:
            self._expire_at = now + EXPIRY_INTERVAL
            self.ledger.expire()
        if now >= self._save_at:
            self._save_at = now + HEARTBEAT
            self.ledger.save(self._seen())
        for entry in news.values() if self.listeners else ():
            incident = describe(entry, self.own, self.now())
            for listener in list(self.listeners):
                try:
                    listener(incident)
                except Exception:
                    log.exception("a listener to incidents failed")
        return min(due_at, self._save_at)

    def _seen(self) -> float:
        """Return the time up to which the entries are complete."""
        unrecorded = (one.unrecorded_at for one in self._groupings)
        return self.wall_time(min([self._updated_at, *unrecorded]))

    def _changed(self, entry: Entry) -> None:
        if not entry.number or entry.end is not None:
            self._save_at = -inf  # other changes can wait for the heartbeat
        self.ledger.put(entry)
        self._news[entry.number] = entry

    def _follow_clock(self, now: float) -> None:
        """Record stalls, suspends and steps of the clock as gaps."""
        before, wall = self.wall_time(self._updated_at), self._machine.wall()
        if self._machine.clock() - now > 1:
            return  # a stall between the two readings would look like a step
        step, self._offset = wall - now - self._offset, wall - now
        if abs(step) >= MIN_GAP:
            why = Gap.CLOCK_AHEAD if step > 0 else Gap.CLOCK_BACK
            self.ledger.gap(why, min(before, self.wall_time(self._updated_at)), wall)
            self._save_at, self._expire_at = now, now + EXPIRY_INTERVAL
        cluster = self._agent.cluster
        stalls = [one for one in cluster.stalls() if one[0] > self._stalled_at]
        if MIN_GAP <= now - self._save_at < inf:  # the pool may not have noticed it yet
            stalls = stalls or [(now, now - self._updated_at)]
        for at, seconds in stalls:
            self._stalled_at = at
            if seconds >= MIN_GAP:
                # A stall is measured from the first timer that it delayed.
                began = max(at - seconds - cluster.config.probe_interval, self._started_at)
                self._add_stall(self.wall_time(began), self.wall_time(at))
        self._updated_at = now

    def _add_stall(self, start: float, end: float) -> None:
        if (last := self._stall) and last.start <= end and start <= (last.end or 0):
            last.start, last.end = min(last.start, start), max(last.end or end, end)
            self.ledger.put(last)
        else:
            self._stall = self.ledger.gap(Gap.STALLED, start, end)
        self._save_at = -inf

    def _follow_leader(self, now: float) -> float:
        """Open or end the incident of a missing leader, and return when to update again."""
        agent, entry = self._agent, self._leaderless
        if agent.leaving:  # it has resigned, and no longer hears of a successor
            return inf
        if agent.lacks_leader():
            since = self._leaderless_at = self._leaderless_at or now
            if entry is None and now < since + LEADER_SETTLING:
                return since + LEADER_SETTLING
            if entry is None:
                self._open_leaderless(since)
            return inf
        if entry is not None:
            entry.is_end_unseen = self._leaderless_at is None
            met_at = self._started_at + RESUME_TIMEOUT  # until then it may not know the servers
            if entry.is_end_unseen and not agent.leader() and now < met_at:
                return met_at
            entry.end = max(entry.start, self.wall_time(now))
            self._changed(entry)
        self._leaderless = self._leaderless_at = None
        return inf

    def _open_leaderless(self, since: float) -> None:
        agent, datacenter = self._agent, self._agent.config.datacenter
        last = agent.cluster.last_changes()
        names = sorted(one.name for one in agent.servers.lan_members() if one.name in last)
        key = identify(Kind.LEADERLESS, datacenter, [(one, last[one].incarnation) for one in names])
        entry = self._leaderless = Entry(key, Kind.LEADERLESS, "lan", self.wall_time(since))
        entry.subject, entry.count = datacenter, len(agent.servers.of(datacenter))
        self._changed(entry)
