"""The pytest fixture on processes. The CPU time is that of the test and of all its agents."""

import asyncio
import time
from itertools import count

from simulations.bench.features.gaps import Job
from simulations.bench.features.trial import require
from simulations.fixture.base import Options
from simulations.fixture.processes import ProcessCluster
from simulations.local.usage import cpu_seconds
lazy from simulations.bench.features.trial import Trial

__all__ = ["measure"]


async def measure(trial: Trial) -> None:
    """Time the start of a cluster, and what a test does with it."""
    agents = trial.input(2, "agents")
    options = Options(kind="processes", nodes=agents.size)
    cluster = ProcessCluster(options, asyncio.get_running_loop())
    trial.stack.push_async_callback(lambda: cluster.close())  # noqa: PLW0108 - `renew` replaces it
    payloads = (b"%d" % number for number in count())

    def cpu() -> float:
        pids = (cluster[name].process.pid for name in cluster.running)
        return time.process_time() + sum(map(cpu_seconds, pids))

    async def renew() -> None:
        nonlocal cluster
        await cluster.close()
        cluster = ProcessCluster(options, asyncio.get_running_loop())

    async def start() -> None:
        await cluster.start()
        require(len(await cluster.members("node1")) == agents.size, "all have joined")

    async def fire() -> None:
        event = "deploy", next(payloads)
        await cluster.fire("node1", *event)
        for name in cluster.names:

            async def has_arrived(name: str = name) -> bool:
                return event in await cluster.events(name)

            await cluster.until(has_arrived)

    await trial.time("start", Job.LINEAR, agents, start, cpu=cpu, prepare=renew)
    await trial.time("settled", Job.LINEAR, agents, cluster.settled, cpu=cpu)
    await trial.time("fire until all have it", Job.LINEAR, agents, fire, cpu=cpu)
