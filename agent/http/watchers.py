"""Watchers, the connections that carry blocking queries or streams.

`Watchers` limits their number. `Backlog` and `_FullCollections` keep thousands of them from stopping
the event loop.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections import deque
from math import inf
from typing import TYPE_CHECKING, Protocol

from agent.overload import BusyError
from gossip.system.waiters import WAKES_PER_TURN

if TYPE_CHECKING:
    from collections.abc import Callable

    from agent.process.file_limit import SpareFiles

__all__ = ["Backlog", "Watchers"]

REST = 1.0
"""Seconds that a watcher has for its next request before it may be evicted for a new one."""
CROWD = 1000
"""Watchers in the process from which full garbage collections are put off."""
BLOCKS_PER_WATCHER = 300
"""Memory blocks that each watcher may add before the next full collection. It needs about 150."""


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
        """Admit a watcher, or raise `BusyError`. `per_client` is 0 for no limit."""
        others = self._by_client.get(watcher.client, set())
        if watcher.client is not None and 0 < per_client <= len(others):
            now, resting = asyncio.get_running_loop().time(), self._files.resting
            idle = next((one for one in others if resting.get(one.evict, inf) <= now), None)
            if idle is None:
                raise BusyError(
                    f"Too many blocking queries: one client address may hold {per_client}."
                    " Raise limits.http_max_conns_per_client"
                )
            idle.evict()
        self._files.take_for_watch()
        self._by_client.setdefault(watcher.client, set()).add(watcher)
        _COLLECTIONS.count(+1)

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
        _COLLECTIONS.count(-1)
        self._by_client[watcher.client].remove(watcher)
        if not self._by_client[watcher.client]:
            del self._by_client[watcher.client]


class _FullCollections:
    """Puts off full garbage collections while the process has a `CROWD` of watchers.

    Python starts one when enough objects have grown old, even if they were freed since. Those of
    every blocking query do, and scanning 10,000 watchers stops the loop for half a second. So a
    crowd allows one only when memory has grown by a quarter, and by more than the watchers explain.
    """

    def __init__(self) -> None:
        self._watchers = 0
        self._usual: tuple[int, int, int] | None = None  # the thresholds, while there is a crowd
        self._blocks = 0  # when the crowd formed, or after the last full collection

    def count(self, change: int) -> None:
        self._watchers += change
        if self._usual is None and self._watchers >= CROWD:
            self._usual = gc.get_threshold()
            gc.callbacks.append(self._collected)
            self._collected("stop", {"generation": 2})
        elif self._usual is not None and self._watchers < CROWD // 2:
            gc.callbacks.remove(self._collected)
            gc.set_threshold(*self._usual)
            self._usual = None

    def _collected(self, phase: str, info: dict[str, int]) -> None:
        if phase != "stop" or not info["generation"] or (usual := self._usual) is None:
            return
        blocks = sys.getallocatedblocks()
        if info["generation"] == 2:
            self._blocks = blocks
        has_grown = blocks > 1.25 * self._blocks + BLOCKS_PER_WATCHER * self._watchers
        gc.set_threshold(*usual[:2], usual[2] if has_grown else 2**31 - 1)


_COLLECTIONS = _FullCollections()


class Backlog:
    """Runs steps in order, `WAKES_PER_TURN` in each turn of the loop.

    Thousands of watchers may send or close at once, and probes must be answered meanwhile.
    """

    def __init__(self) -> None:
        self._steps: deque[Callable[[], object]] = deque()
        self._taken = 0  # in this turn

    def run(self, step: Callable[[], object], *, first: bool = False) -> None:
        """Run a step now if this turn has room for it, else later; with `first`, before others."""
        (self._steps.appendleft if first else self._steps.append)(step)
        self._run_due()

    async def finish(self) -> None:
        """Wait until the steps that were added so far have run."""
        finished = asyncio.Event()
        self.run(finished.set)
        await finished.wait()

    def _run_due(self) -> None:
        while self._steps and self._taken < WAKES_PER_TURN:
            if not self._taken:
                asyncio.get_running_loop().call_soon(self._next_turn)
            self._taken += 1
            self._steps.popleft()()

    def _next_turn(self) -> None:
        self._taken = 0
        self._run_due()
