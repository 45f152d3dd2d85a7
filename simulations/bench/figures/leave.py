"""Time for a graceful leave to propagate, and for the process to exit."""

import asyncio
import contextlib
import time
lazy from collections.abc import Sequence

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.news import Kind
lazy from simulations.bench.lab import Lab, Pool
lazy from simulations.bench.participant import Participant

WITHIN = 10.0
EXIT_WITHIN = 20.0


async def measure(lab: Lab, system: str) -> Samples:
    """Make agents of one pool leave in turn. The seed agent stays."""
    samples: Samples = {"known": [], "ended": []}
    async with lab.pool(system) as pool:
        for leaver in pool.agents[-min(lab.trials, lab.size - 2) :]:
            lab.say(f"{system}: {leaver.name} leaves")
            known, ended = await leave(pool, leaver, pool.others(leaver))
            samples["known"].append(known)
            samples["ended"].append(ended)
    return samples


async def leave(
    pool: Pool, leaver: Participant, observers: Sequence[Participant]
) -> tuple[float, float]:
    """Make an agent leave. Return the seconds until all observers know and until it exits."""
    started = time.monotonic()
    ended = asyncio.create_task(leaver.process.wait(EXIT_WITHIN))
    with contextlib.suppress(OSError):  # the agent may exit before it responds
        await leaver.leave()

    def known() -> bool:
        return len(pool.reported(Kind.LEFT, leaver.name, observers)) == len(observers)

    everybody = await pool.until(known, WITHIN)
    times = pool.reported(Kind.LEFT, leaver.name, observers)
    seconds = float("inf")
    with contextlib.suppress(TimeoutError):
        await ended
        seconds = time.monotonic() - started
    pool.retire(leaver)
    return times[-1] - started if everybody else float("inf"), seconds


FIGURE = Figure(
    "leave",
    "one agent leaves gracefully",
    (
        Quantity("known", "until all others know", "s", Goal(0.1)),
        Quantity("ended", "until its process has ended", "s"),
    ),
    measure,
)
