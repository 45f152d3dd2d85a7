"""The work that all streams of one pool share. It runs only while a stream is open."""

import asyncio
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, NamedTuple
lazy from collections.abc import Iterator

from agent.monitoring.overview import Overview, Shows, round_trip
lazy from agent.agent import Agent
lazy from agent.monitoring.outages import Observer
lazy from agent.monitoring.survey import Report
lazy from agent.pools.pool import Pool
lazy from gossip.events import Member
lazy from gossip.system.tasks import Tasks

__all__ = ["Feed"]

SCAN_INTERVAL = 1.0
"""Seconds between scans for what the journal does not record: tags, paths and round trips."""
MIN_PAUSE = 0.05
"""Seconds between scans at least, so that a burst of changes shares one."""
SLICE = 128
"""Members per turn of the event loop. A scan reads the paths and round trips of the next so many."""
RTT_NOISE = 0.001
"""A round trip is news if it moved by this many seconds, and by a quarter."""


class _Update(NamedTuple):
    scan: int
    journal_index: int
    member: Member
    path: str | None
    rtt: float | None


class Feed:
    """Notices changes in a pool and wakes its streams.

    Attributes:
        scans: the number of finished scans.
        ready: set once all members have been scanned since the first stream opened.
    """

    def __init__(self, agent: Agent, pool: Pool, observer: Observer, tasks: Tasks) -> None:
        self.pool = pool
        self.scans = 0
        self.ready = asyncio.Event()
        self._agent = agent
        self._observer = observer
        self._tasks = tasks
        self._version = 0
        self._due: list[str] = []  # members whose path and round trip are read next
        self._listeners: set[asyncio.Event] = set()
        self._updates: dict[str, _Update] = {}  # one per member, oldest first
        self._overviews: dict[Report, dict[str, Any]] = {}  # since the last scan

    @contextmanager
    def waking(self, listener: asyncio.Event) -> Iterator[None]:
        """Set `listener` after each scan."""
        if not self._listeners:
            self.ready.clear()
            self._task = self._tasks.keep("live views", self._follow)
        self._listeners.add(listener)
        try:
            yield
        finally:
            self._listeners.remove(listener)
            if not self._listeners:
                self._task.cancel()

    def updated(self, scan: int, index: int) -> list[str]:
        """Return the members updated after a scan, and not before the journal reached `index`."""
        updates = reversed(self._updates.values())
        new = takewhile(lambda one: one.scan > scan and one.journal_index >= index, updates)
        return [one.member.name for one in new if self.pool.cluster.member(one.member.name)]

    def overview(self, shows: Shows, report: Report) -> dict[str, Any]:
        """Return the overview, and keep its agreement current. Streams of one token share it."""
        self.pool.agreement.refresh()
        if report not in self._overviews:
            overview = Overview(self._agent, self.pool, shows, report, self._observer)
            self._overviews[report] = overview.render()
        return self._overviews[report]

    async def _follow(self) -> None:
        index, self._version = self.pool.history.index, 0
        await self._scan(list(self._updates))
        self.ready.set()
        while True:
            index = await self.pool.history.wait(index, SCAN_INTERVAL)
            self._due = self._due or list(self._updates)
            names, self._due = self._due[:SLICE], self._due[SLICE:]
            await self._scan(names)
            for listener in self._listeners:
                listener.set()
            await asyncio.sleep(MIN_PAUSE)

    async def _scan(self, names: list[str]) -> None:
        """Look at these members, and at all that the member list shows differently by now."""
        cluster, updates = self.pool.cluster, self._updates
        if self._version != cluster.members_version:
            self._version = cluster.members_version
            members = {one.name: one for one in cluster.members()}
            names += updates.keys() - members.keys()
            names += (
                name
                for name, member in members.items()
                if name not in updates or updates[name].member is not member
            )
        for count, name in enumerate(names, 1):
            self._refresh(name)
            if count % SLICE == 0:
                await asyncio.sleep(0)
        self.scans += 1
        self._overviews.clear()

    def _refresh(self, name: str) -> None:
        cluster, updates = self.pool.cluster, self._updates
        if (member := cluster.member(name)) is None:
            updates.pop(name, None)
            return
        old, path, rtt = updates.get(name), cluster.path_to(name), round_trip(cluster, name)
        if not old or old.member is not member or old.path != path or _moved(old.rtt, rtt):
            index = self.pool.history.index if self.scans else 0  # the first scan finds no news
            updates.pop(name, None)
            updates[name] = _Update(self.scans + 1, index, member, path, rtt)


def _moved(old: float | None, new: float | None) -> bool:
    if old is None or new is None:
        return old != new
    return abs(new - old) > max(RTT_NOISE, old / 4)
