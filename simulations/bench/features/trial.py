"""One subject, on one system, at one size: its inputs and its stopwatch."""

import asyncio
import time
from dataclasses import dataclass, field
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Sequence
lazy from contextlib import AsyncExitStack
lazy from pathlib import Path

from simulations.bench.features.gaps import Job, Row
from simulations.bench.lab import to_stderr
lazy from simulations.local.ports import Ports

__all__ = ["Input", "Operation", "Run", "Trial", "require"]

SETTLE = 0.005
"""Seconds before a CPU clock is read.

Some work follows the answer, and the kernel updates the clock of a running process only at a tick.
"""
BUSY = 0.2
"""The share of `SETTLE` from which the processes count as still working."""

type Operation = Callable[[], Awaitable[object]]


class Input(NamedTuple):
    """The size of an input in this trial, and the words for its small size."""

    size: int
    label: str


@dataclass(frozen=True)
class Run:
    """What all trials share.

    Attributes:
        scale: multiplies every input.
        rounds: samples of each operation. The lowest counts, as it is the least disturbed. The
            first one also loads code.
        seconds: a sample repeats its operation for this long.
        release: the command that starts an agent of the other release.
        rows: the results so far, by name.
        turn: held by the one trial that runs. Trials that are open side by side take their
            samples in turn, so that other load on the machine affects all alike.
    """

    scale: float
    rounds: int
    seconds: float
    release: Sequence[str]
    rows: dict[str, Row] = field(default_factory=dict)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)


@dataclass
class Trial:
    """The setting in which a subject times its operations.

    Attributes:
        factor: 1 for the small input, and 10 for the tenfold one.
        stack: closes the trial's processes and connections at its end.
        extra_settles: how often the wait of `SETTLE` is repeated while the processes are busy. It
            is 0 for subjects whose processes may never be idle.
    """

    run: Run
    subject: str
    system: str
    factor: int
    folder: Path
    ports: Ports
    stack: AsyncExitStack
    extra_settles: int = 0

    def input(self, small: int, unit: str, *, least: int = 1) -> Input:
        """Return an input of `small` or ten times as many units. No scale takes it below `least`."""
        scaled = max(least, round(small * self.run.scale))
        return Input(scaled * self.factor, f"{scaled:,} {unit}")

    async def time(
        self,
        name: str,
        job: Job,
        given: Input,
        operation: Operation,
        *,
        cpu: Callable[[], float],
        prepare: Operation | None = None,
    ) -> None:
        """Record the CPU time of an operation, which must raise if it does not succeed.

        `cpu` reads the CPU seconds of all processes that do the work. `prepare` runs before each
        operation, and is not counted.
        """
        title = f"{self.subject}: {name}, {given.label}"
        to_stderr(f"{self.system}, x{self.factor}: {title}")
        samples = []
        for _ in range(self.run.rounds):
            self.run.turn.release()
            await self.run.turn.acquire()
            samples.append(await self._sample(operation, cpu, prepare))
        row = self.run.rows.setdefault(title, Row(title, job))
        row.costs[self.system, self.factor] = 1000 * min(samples)

    async def _sample(
        self, operation: Operation, cpu: Callable[[], float], prepare: Operation | None
    ) -> float:
        """Return the mean CPU seconds of operations that begin within `Run.seconds`, at least one."""
        deadline = time.monotonic() + self.run.seconds
        spent, count = 0.0, 0
        while not count or time.monotonic() < deadline:
            if prepare is not None:
                await prepare()
            await self.settle(cpu)
            before = cpu()
            await operation()
            count += 1
            while prepare is None and time.monotonic() < deadline:
                await operation()
                count += 1
            await self.settle(cpu)
            spent += cpu() - before
        return spent / count

    async def settle(self, cpu: Callable[[], float]) -> None:
        """Wait for the work that follows an answer. Else it is lost, or counts for the next operation."""
        for _ in range(1 + self.extra_settles):
            before = cpu()
            await asyncio.sleep(SETTLE)
            if cpu() - before < BUSY * SETTLE:
                return


def require(condition: object, what: str) -> None:
    """Raise `RuntimeError` unless an operation had its effect. A failure is often much cheaper."""
    if not condition:
        raise RuntimeError(f"expected that {what}")
