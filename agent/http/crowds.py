"""Keeps thousands of watchers from stopping the event loop.

When many begin or end at once, 64 are handled at a time, with probes and other requests in between.
"""

import asyncio
import gc
import sys
from collections import deque
lazy from collections.abc import Callable

from agent.process.garbage import COLLECTOR
from gossip.system.waiters import WAKES_PER_TURN

__all__ = ["FULL_COLLECTIONS", "Backlog"]

CROWD = 1000
"""Watchers in the process from which full garbage collections are put off."""
BLOCKS_PER_WATCHER = 300
"""Memory blocks that each watcher may add before the next full collection. It needs about 150."""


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
        """Note that watchers came or went."""
        self._watchers += change
        if self._usual is None and self._watchers >= CROWD:
            COLLECTOR.collect_as_usual()  # a crowd's turns of the loop are long enough already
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


FULL_COLLECTIONS = _FullCollections()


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
