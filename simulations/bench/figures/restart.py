"""How long the gossip port refuses connections when an agent is killed and started at once.

Peers take a port that stays closed as evidence of a failure.
"""

import asyncio
import contextlib
import os
import socket
import sys
import time
from pathlib import Path

from simulations.bench.figure import Figure, Goal, Quantity, Samples
from simulations.local.process import Process
from simulations.local.wait import eventually
lazy from simulations.bench.lab import Lab
lazy from simulations.bench.participant import Participant

SPIN = (sys.executable, "-c", "while True: pass")


async def measure(lab: Lab, system: str) -> Samples:
    """Restart one agent, then all at once, beside one spinning process per core."""
    samples: Samples = {"alone": [], "together": []}
    async with lab.pool(system, joined=False) as pool, contextlib.AsyncExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            await stack.enter_async_context(Process("load", SPIN, log=Path(os.devnull)))
        for trial in range(lab.trials):
            lab.say(f"{system}: restart {trial + 1} of {lab.trials}")
            samples["alone"] += [await _seconds_closed(agent) for agent in pool.agents[:3]]
            samples["together"].append(
                max(await asyncio.gather(*map(_seconds_closed, pool.agents)))
            )
    return samples


async def _seconds_closed(agent: Participant) -> float:
    def opened() -> float:
        with socket.create_connection(agent.gossip, timeout=1):
            return time.monotonic()

    killed = time.monotonic()
    await agent.close()
    opening = eventually(opened, within=20, what=f"{agent.name} listens")
    opened_at, _ = await asyncio.gather(opening, agent.start())
    return opened_at - killed


FIGURE = Figure(
    "restart",
    "from SIGKILL until the new process listens on the gossip port, with all cores busy",
    (
        Quantity("alone", "one alone", "s", Goal(2.0, against=None)),
        Quantity("together", "all at once, the last", "s"),
    ),
    measure,
)
