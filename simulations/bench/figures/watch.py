"""The CPU that a pool uses while a client at each agent watches ``/v1/event/list``."""

import asyncio
import time
lazy from collections.abc import Sequence

from simulations.bench.figure import Figure, Quantity, Samples
from simulations.bench.load import Answer, LoadError, checked, connected, encode
from simulations.bench.participant import RELEASE_NODE, HttpParticipant
from simulations.local.usage import cpu_seconds
lazy from simulations.bench.lab import Lab
lazy from simulations.bench.participant import Participant

RATE = 50
LISTED = 256
"""The number of events in a full list."""


async def measure(lab: Lab, system: str) -> Samples:
    """Fill the lists, then fire for one window without watchers and one with them."""
    if system in {"serf", "node", RELEASE_NODE}:
        return {}
    answers = 0

    async def watch(address: tuple[str, int]) -> None:
        nonlocal answers
        index = 0
        results: asyncio.Queue[Answer | LoadError] = asyncio.Queue()
        async with connected(address, 1) as (client,):
            while True:
                request = encode(address, "GET", f"/v1/event/list?index={index}")
                client.ask(request, results.put_nowait)
                index = checked(await results.get()).index
                answers += 1

    async with lab.pool(system) as pool:
        agents = [agent for agent in pool.agents if isinstance(agent, HttpParticipant)]
        events = max(1, round(RATE * lab.seconds))
        lab.say(f"{system}: firing without watchers")
        await cores_to_fire(agents, LISTED, lab.payload)
        unwatched = await cores_to_fire(agents, events, lab.payload)
        lab.say(f"{system}: firing with watchers")
        async with asyncio.TaskGroup() as group:
            watchers = [group.create_task(watch(agent.http)) for agent in agents]
            watched = await cores_to_fire(agents, events, lab.payload)
            for watcher in watchers:
                watcher.cancel()
    return {
        "watched": [watched],
        "answers": [answers / len(agents) / events],
        "unwatched": [unwatched],
    }


async def cores_to_fire(agents: Sequence[Participant], events: int, payload: bytes) -> float:
    """Fire at the first agent. Return the CPU seconds of all agents per `RATE` events."""
    started, before = time.monotonic(), sum(cpu_seconds(agent.process.pid) for agent in agents)
    for number in range(1, events + 1):
        await agents[0].fire("watched", payload)
        await asyncio.sleep(started + number / RATE - time.monotonic())
    return (sum(cpu_seconds(agent.process.pid) for agent in agents) - before) * RATE / events


FIGURE = Figure(
    "watch",
    f"{RATE} events a second, all agents together",
    (
        Quantity("watched", "CPU with one HTTP watcher each", "cores"),
        Quantity("answers", "answers to a watcher", "/event"),
        Quantity("unwatched", "CPU without watchers", "cores"),
    ),
    measure,
)
