"""A small pool as users run it: separate programs with data directories and default settings.

One pool gives all quantities, since starting it takes longest. The goals are ratios to the previous
release, except for detection, which is all that is measured of Serf.
"""

import asyncio
import time
from dataclasses import replace

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.figures.burst import burst
from simulations.bench.figures.detect import kill
from simulations.bench.figures.event import EVENTS_EACH, WITHIN
from simulations.bench.figures.idle import window
from simulations.bench.participant import RELEASE
lazy from simulations.bench.lab import Lab, Pool

BURST = 500
APART = 0.3
"""Seconds between single events."""
REST = 2.0
"""Seconds for the retransmissions of a join or a burst to end."""


async def measure(lab: Lab, system: str) -> Samples:
    """Start a pool, let it idle, fire single events and a burst, and kill some agents."""
    if system == "serf":
        async with lab.pool(system) as pool:
            return await _detection(pool)
    if system not in {"agent", RELEASE}:
        return {}
    lab = replace(lab, by_rpc=True)
    lab.say(f"{system}: warming the disk and bytecode caches")
    async with lab.pool(system, size=2) as pool:
        await burst(pool, 10)
    lab.say(f"{system}: start of {lab.size} at once")
    started = time.monotonic()
    async with lab.pool(system, joined=False) as pool:
        samples = {"together": [time.monotonic() - started]}
        await pool.join()
        await pool.quiet(REST, "settling")
        samples |= await window(pool)
        samples["event"] = await _events(pool)
        lab.say(f"{system}: burst of {BURST}")
        samples |= await burst(pool, BURST)
        if system != RELEASE:
            await pool.quiet(REST, "settling")
            samples |= await _detection(pool)
    return samples


async def _events(pool: Pool) -> list[float]:
    pool.lab.say(f"{pool.system}: single events")
    times = []
    for number in range(EVENTS_EACH * pool.lab.trials):
        due = time.monotonic() + APART
        sender = pool.agents[number % len(pool.agents)]
        times.append(1000 * (await pool.spread(sender, f"ev{number:07}", pool.agents, WITHIN))[-1])
        await asyncio.sleep(due - time.monotonic())
    return times


async def _detection(pool: Pool) -> Samples:
    times = []
    for victim in pool.agents[2:][-pool.lab.trials :]:
        pool.lab.say(f"{pool.system}: {victim.name} is killed")
        times.append((await kill(pool, victim, pool.others(victim)))[1])
    return {"detect": times}


FIGURE = Figure(
    "small",
    "agents with default settings, observed through Serf's RPC",
    (
        Quantity("event", "one event at all members", "ms", Goal(1.0, against=RELEASE)),
        Quantity("last", f"burst of {BURST}, until the last", "s", Goal(1.0, against=RELEASE)),
        Quantity("delivered", "... delivered", "%", Goal(100, above=True, against=None)),
        Quantity("cpu", "idle CPU per agent", "s/min", Goal(1.0, against=RELEASE)),
        Quantity("together", "all start at once", "s", Goal(1.15, against=RELEASE)),
        Quantity("rss", "resident memory per idle agent", "MiB", Goal(1.1, against=RELEASE)),
        Quantity("detect", "all announce a killed process", "s", Goal(0.4)),
    ),
    measure,
)
