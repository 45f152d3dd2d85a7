"""The work that all streams of one pool share. It runs only while a stream is open."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from itertools import takewhile
from typing import TYPE_CHECKING, Any, NamedTuple

from agent.monitoring.overview import Overview, Shows, round_trip

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.agent import Agent
    from agent.monitoring.survey import Report
    from agent.pools.pool import Pool
    from gossip.events import Member

__all__ = ["Feed"]

SCAN_INTERVAL = 1.0
"""Seconds between scans for what the journal does not record: tags, paths and round trips."""
MIN_PAUSE = 0.05
"""Seconds between scans at least, so that a burst of changes shares one."""
RTT_NOISE = 0.001
"""A round trip is news if it moved by this many seconds, and by a quarter."""


class _Update(NamedTuple):
    scan: int
    journal_index: int
    member: Member
    path: str | None
    rtt: float | None


class Feed:
    """Notices changes in a pool and wakes its streams. `scans` counts how often it has looked."""

    def __init__(self, agent: Agent, pool: Pool) -> None:
        self.pool = pool
        self.scans = 0
        self._agent = agent
        self._listeners: set[asyncio.Event] = set()
        self._updates: dict[str, _Update] = {}  # one per member, oldest first
        self._overviews: dict[Report, dict[str, Any]] = {}  # since the last scan

    @contextmanager
    def waking(self, listener: asyncio.Event) -> Iterator[None]:
        """Set `listener` after each scan."""
        if not self._listeners:
            self._scan()
            self._task = asyncio.create_task(self._follow(self.pool.history.index))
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
            self._overviews[report] = Overview(self._agent, self.pool, shows, report).render()
        return self._overviews[report]

    async def _follow(self, index: int) -> None:
        while True:
            index = await self.pool.history.wait(index, SCAN_INTERVAL)
            self._scan()
            for listener in self._listeners:
                listener.set()
            await asyncio.sleep(MIN_PAUSE)

    def _scan(self) -> None:
        cluster, updates = self.pool.cluster, self._updates
        index = self.pool.history.index if self.scans else 0  # the first scan finds no news
        self.scans += 1
        self._overviews.clear()
        members, paths = {one.name: one for one in cluster.members()}, cluster.paths()
        for name in updates.keys() - members.keys():
            del updates[name]
        for name, member in members.items():
            old, path, rtt = updates.get(name), paths.get(name), round_trip(cluster, name)
            if not old or old.member is not member or old.path != path or _moved(old.rtt, rtt):
                updates.pop(name, None)
                updates[name] = _Update(self.scans, index, member, path, rtt)


def _moved(old: float | None, new: float | None) -> bool:
    if old is None or new is None:
        return old != new
    return abs(new - old) > max(RTT_NOISE, old / 4)
