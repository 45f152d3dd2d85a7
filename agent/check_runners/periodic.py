"""Runs a probe at an interval.

The interval starts when a run ends, so runs of one check never overlap. The first run is delayed by
a random fraction of the interval. This spreads out the checks of agents that start together.
"""

from __future__ import annotations

import asyncio
import random
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.model.entries import Status
    from gossip.system.tasks import Tasks

__all__ = ["Periodic", "Probe", "Result"]


class Result(NamedTuple):
    """The result of one run."""

    status: Status
    output: str


Probe: TypeAlias = "Callable[[], Awaitable[Result]]"


class Periodic:
    """Runs one probe every `interval` seconds and passes each result to `report`.

    The probe must enforce its own timeout and never raise. `chance` returns the fraction of the
    interval to wait before the first run.
    """

    def __init__(
        self,
        probe: Probe,
        interval: float,
        report: Callable[[Result], None],
        tasks: Tasks,
        chance: Callable[[], float] = random.random,
    ) -> None:
        self._probe = probe
        self._interval = interval
        self._report = report
        self._delay = interval * chance()
        self._task = tasks.spawn(self._run())

    def stop(self) -> None:
        """Cancel the current run and report no further results."""
        self._task.cancel()

    async def _run(self) -> None:
        await asyncio.sleep(self._delay)
        while True:
            self._report(await self._probe())
            await asyncio.sleep(self._interval)
