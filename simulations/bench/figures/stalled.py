"""Time until a member that keeps stalling announces a killed agent."""

import asyncio

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.detect import kill
lazy from simulations.bench.lab import Lab
lazy from simulations.local.process import Process

STOPPED = 0.3
RUNNING = 0.02
"""Seconds for which the observer is stopped and runs, in turn."""
LEAD = 15.0
"""Seconds of such stalls before the kill."""


async def measure(lab: Lab, system: str) -> Samples:
    """Give each trial a new pool, so that every kill follows the same stalls."""
    samples: Samples = {"announced": []}
    for _ in range(lab.trials):
        async with lab.pool(system) as pool:
            observer, victim = pool.agents[-2:]
            throttling = asyncio.create_task(_throttle(observer.process))
            try:
                await pool.quiet(LEAD, f"{observer.name} keeps stalling")
                seconds, _ = await kill(pool, victim, [observer])
                if throttling.done():
                    throttling.result()  # without the stalls, the sample would be too good
            finally:
                throttling.cancel()
                await asyncio.wait([throttling])
            samples["announced"].append(seconds)
    return samples


async def _throttle(process: Process) -> None:
    while True:
        try:
            process.pause()
            await asyncio.sleep(STOPPED)
        finally:
            process.resume()
        await asyncio.sleep(RUNNING)


FIGURE = Figure(
    "stalled",
    f"one agent is killed, while another is stopped for {STOPPED} s of every {STOPPED + RUNNING:g}",
    (Quantity("announced", "the stalling one announces it failed", "s", Goal(1.5)),),
    measure,
)
