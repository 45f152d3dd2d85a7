"""The connections of one port that carry blocking queries or streams."""

import asyncio
from math import inf
from typing import Protocol

from agent.http.crowds import FULL_COLLECTIONS
from agent.overload import OverloadError
lazy from agent.process.file_limit import SpareFiles

__all__ = ["Watchers"]

REST = 1.0
"""Seconds that a watcher has for its next request before it may be evicted for a new one."""


class Watcher(Protocol):
    """A connection. `client` is its key for the per-client limit, or None if it has no limit."""

    client: str | None

    def evict(self) -> None:
        """Close the connection, and remove it from `Watchers` at once."""


class Watchers:
    """Limits the watchers per client, and gives each one a descriptor of `files`."""

    def __init__(self, files: SpareFiles) -> None:
        self._files = files
        self._by_client: dict[str | None, set[Watcher]] = {}

    def __contains__(self, watcher: Watcher) -> bool:
        return watcher in self._by_client.get(watcher.client, ())

    def add(self, watcher: Watcher, per_client: int) -> None:
        """Admit a watcher, or raise `OverloadError`. `per_client` is 0 for no limit."""
        others = self._by_client.get(watcher.client, set())
        if watcher.client is not None and 0 < per_client <= len(others):
            now, resting = asyncio.get_running_loop().time(), self._files.resting
            idle = next((one for one in others if resting.get(one.evict, inf) <= now), None)
            if idle is None:
                raise OverloadError(
                    f"Too many blocking queries: one client address may hold {per_client}."
                    " Raise limits.http_max_conns_per_client"
                )
            idle.evict()
        self._files.take_for_watch()
        self._by_client.setdefault(watcher.client, set()).add(watcher)
        FULL_COLLECTIONS.count(+1)

    def rests(self, watcher: Watcher, *, resting: bool) -> None:
        """Record whether a connection is idle. An idle watcher may be evicted for a new one."""
        self._files.resting.pop(watcher.evict, None)
        if resting and watcher in self:
            self._files.resting[watcher.evict] = asyncio.get_running_loop().time() + REST

    def discard(self, watcher: Watcher) -> None:
        """Free the descriptor of a connection, if it is a watcher."""
        if watcher not in self:
            return
        self.rests(watcher, resting=False)
        self._files.free += 1
        FULL_COLLECTIONS.count(-1)
        self._by_client[watcher.client].remove(watcher)
        if not self._by_client[watcher.client]:
            del self._by_client[watcher.client]
