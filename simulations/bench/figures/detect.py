"""Time to detect a killed agent."""

import asyncio
import random
import time
lazy from collections.abc import Callable, Sequence

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.bench.news import Kind
lazy from simulations.bench.lab import Lab, Pool
lazy from simulations.bench.participant import Participant

WITHIN = 60.0


async def measure(lab: Lab, system: str) -> Samples:
    """Kill agents of one pool in turn, and count false failure reports."""
    samples: Samples = {"first": [], "all": [], "false": []}
    async with lab.pool(system) as pool:
        killed = pool.agents[-min(lab.trials, lab.size - 2) :]
        for victim in killed:
            lab.say(f"{system}: {victim.name} is killed")
            first, everybody = await kill(pool, victim, pool.others(victim))
            samples["first"].append(first)
            samples["all"].append(everybody)
        victims = {victim.name for victim in killed}
        samples["false"] = [
            sum(len(agent.news.first(Kind.FAILED).keys() - victims) for agent in pool.others())
        ]
    return samples


async def kill(
    pool: Pool,
    victim: Participant,
    observers: Sequence[Participant],
    before: Callable[[Participant], None] = lambda _: None,
) -> tuple[float, float]:
    """Kill an agent. Return the seconds until the first and the last observer report it failed.

    `before` is called with the victim just before the signal.
    """
    await asyncio.sleep(random.random())  # or the last verdict would fix the phase of this kill
    at = time.monotonic()
    before(victim)
    await victim.process.kill()

    def announced() -> bool:
        return len(pool.reported(Kind.FAILED, victim.name, observers)) == len(observers)

    everybody = await pool.until(announced, WITHIN)
    times = pool.reported(Kind.FAILED, victim.name, observers)
    pool.retire(victim)
    return (
        times[0] - at if times else float("inf"),
        times[-1] - at if everybody else float("inf"),
    )


FIGURE = Figure(
    "detect",
    "one agent is killed (SIGKILL)",
    (
        Quantity("first", "first announces it failed", "s"),
        Quantity("all", "all announce it failed", "s", Goal(0.5, by_size=((30, 0.4), (60, 0.35)))),
        Quantity("false", "running agents announced failed", "", Goal(0, against=None)),
    ),
    measure,
)
