"""Delivery ratio and duration of a burst of 1,000 events from one agent."""

import asyncio
import time

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.news import Kind
lazy from simulations.bench.lab import Lab, Pool

EVENTS = 1000
WITHIN = 45.0
SILENCE = 4.0
"""Seconds without a single arrival after which no more are expected."""


async def measure(lab: Lab, system: str) -> Samples:
    """Fire from one agent of a fresh pool for each trial and count distinct arrivals everywhere."""
    samples: Samples = {"delivered": [], "last": [], "taken": [], "packets": []}
    for trial in range(lab.trials):
        lab.say(f"{system}: burst of {EVENTS}, trial {trial + 1} of {lab.trials}")
        async with lab.pool(system) as pool:
            before = lab.read_traffic()
            for key, values in (await burst(pool, EVENTS)).items():
                samples[key] += values
            after = lab.read_traffic()
            if before and after:
                packets = (after - before).udp_packets
                samples["packets"].append(packets / lab.size)
    return samples


async def burst(pool: Pool, count: int) -> Samples:
    """Fire `count` events at once at the first agent, and wait until they stop arriving."""

    def arrivals() -> int:
        return sum(len(agent.news.first(Kind.EVENT)) for agent in pool.agents)

    names = [f"bu{number:07}" for number in range(count)]
    earlier, expected = arrivals(), count * len(pool.agents)
    started = time.monotonic()
    await asyncio.gather(*(pool.agents[0].fire(name, pool.lab.payload) for name in names))
    taken = time.monotonic() - started
    arrived, changed = 0, started
    while arrived < expected and time.monotonic() < started + WITHIN:
        if (now := arrivals() - earlier) > arrived:
            arrived, changed = now, time.monotonic()
        elif time.monotonic() > changed + SILENCE:
            break
        await asyncio.sleep(0.05)
    times = (at for agent in pool.agents for at in agent.news.first(Kind.EVENT).values())
    last = max((started, *times)) - started
    return {"delivered": [100 * arrived / expected], "last": [last], "taken": [taken]}


FIGURE = Figure(
    "burst",
    f"{EVENTS} events fired at once at one agent",
    (
        Quantity("delivered", "delivered", "%", Goal(100, above=True, against=None)),
        Quantity("last", "last delivery", "s", Goal(2.0, against=None)),
        Quantity("taken", "until the agent had taken them", "s"),
        Quantity("packets", "UDP packets per agent", ""),
    ),
    measure,
)
