"""`gossip.SyncCluster` and `gossip.Workers`, in this process and in a crowd."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
lazy from collections.abc import Callable

from gossip import Cluster, Config, SyncCluster, UserEvent, Workers
from gossip.joining.workers import CHECK_INTERVAL
from gossip.wire.address import join_host_port
from simulations.bench.crowd.figures import AFTERMATH
from simulations.bench.crowd.members import AGENT, SEED, Crowd, push_pull
from simulations.bench.features.agents import WITHIN
from simulations.bench.features.gaps import Job
from simulations.bench.features.trial import require
from simulations.local.agent import HOST
lazy from simulations.bench.features.trial import Input, Trial

__all__ = ["measure_sync", "measure_workers"]

FIRST_PORT = 20_000
"""The benchmark has a network of its own, in which the ports from here on are free."""
CALLS = 20
"""Calls in one operation, so that the benchmark's own change of threads counts little."""


async def _join_crowd(trial: Trial, members: Input, workers: Workers | None = None) -> SyncCluster:
    crowd = Crowd(members.size, push_pull(range(members.size)), (HOST, FIRST_PORT))
    await trial.stack.enter_async_context(crowd.playing())
    config = Config.lan(
        AGENT, bind=HOST, port=FIRST_PORT, tags={"zone": "a"}, leave_propagate_delay=0.0
    )
    cluster = SyncCluster(config, workers=workers)
    trial.stack.push_async_callback(asyncio.to_thread, cluster.close)
    await asyncio.to_thread(cluster.start)
    await asyncio.to_thread(cluster.join, [join_host_port(*SEED)])
    require(len(cluster.members()) == members.size + 1, "it lists the crowd")
    await asyncio.sleep(AFTERMATH * trial.run.scale)
    return cluster


async def measure_sync(trial: Trial) -> None:
    """Time calls from other threads. The CPU time is that of the whole process."""
    members = trial.input(500, "members", least=10)
    cluster = await _join_crowd(trial, members)

    async def time_calls(name: str, job: Job, call: Callable[[], object]) -> None:
        def repeat() -> None:
            require(all(call() for _ in range(CALLS)), f"{name} succeeds")

        operation = partial(asyncio.to_thread, repeat)
        await trial.time(f"{CALLS} x {name}", job, members, operation, cpu=time.process_time)

    await time_calls("member", Job.CONSTANT, partial(cluster.member, AGENT))
    await time_calls("members", Job.LINEAR, cluster.members)
    await time_calls("owner", Job.CONSTANT, partial(cluster.owner, "key"))
    await time_calls("wait_for_members", Job.LINEAR, partial(cluster.wait_for_members, 5))
    tagged = partial(cluster.wait_for_members, 1, tags={"zone": "a"})
    await time_calls("wait_for_members, one match", Job.CONSTANT, tagged)

    threads = trial.input(4, "threads")
    pool = trial.stack.enter_context(ThreadPoolExecutor(threads.size))

    def call_often(name: str) -> bool:
        return all(cluster.member(name) for _ in range(CALLS))

    def call_together() -> None:
        require(all(pool.map(call_often, [AGENT] * threads.size)), "all get the member")

    together = partial(asyncio.to_thread, call_together)
    await trial.time(f"{CALLS} calls each", Job.LINEAR, threads, together, cpu=time.process_time)
    await _time_events(trial)


async def _time_events(trial: Trial) -> None:
    """Use a member that is alone, since a pool would limit the rate of its events."""
    events = trial.input(50, "events")
    cluster = trial.stack.enter_context(SyncCluster(Config.lan("alone", bind=HOST, port=0)))
    subscription = cluster.subscribe(limit=events.size, kinds=(UserEvent,))

    def fire_and_read() -> None:
        for _ in range(events.size):
            cluster.fire("deploy", b"v2")
        for _ in range(events.size):
            require(isinstance(subscription.get(WITHIN), UserEvent), "each event arrives")

    operation = partial(asyncio.to_thread, fire_and_read)
    await trial.time("fire and read", Job.LINEAR, events, operation, cpu=time.process_time)


async def measure_workers(trial: Trial) -> None:
    """Time a worker's start, and its watch over the ports."""
    await _time_idle_worker(trial)
    names = (f"worker-{number}" for number in count())
    running: list[Cluster] = []

    async def start_worker(ports: range) -> Cluster:
        worker = Cluster(
            Config.lan(next(names), bind=HOST, leave_propagate_delay=0.0), workers=Workers(ports)
        )
        trial.stack.push_async_callback(worker.close)
        await worker.start()
        return worker

    async def time_start(given: Input, ports: range, siblings: int) -> None:
        async def stop_last() -> None:
            while running:
                await running.pop().close()

        async def start_next() -> None:
            running.append(await start_worker(ports))
            await running[-1].wait_for_members(siblings + 1)

        others = [await start_worker(ports) for _ in range(siblings)]
        cpu = time.process_time
        await trial.time("start", Job.LINEAR, given, start_next, cpu=cpu, prepare=stop_last)
        await asyncio.gather(stop_last(), *(other.close() for other in others))

    ports = trial.input(25, "ports", least=2)
    await time_start(ports, range(FIRST_PORT + 1000, FIRST_PORT + 1000 + ports.size), 1)
    siblings = trial.input(3, "siblings")
    await time_start(siblings, range(FIRST_PORT + 2000, FIRST_PORT + 2064), siblings.size)


async def _time_idle_worker(trial: Trial) -> None:
    """Count only the worker's own thread, since the crowd is in this process too."""
    members = trial.input(500, "members", least=10)
    worker = await _join_crowd(trial, members, Workers(range(FIRST_PORT, FIRST_PORT + 16)))

    async def idle() -> None:
        await asyncio.sleep(CHECK_INTERVAL)
        require(not worker.closed, "the worker still runs")

    def cpu() -> float:
        return worker.call(lambda _cluster: time.thread_time())

    await trial.time(f"idle for {CHECK_INTERVAL:g} s", Job.CONSTANT, members, idle, cpu=cpu)
    await asyncio.to_thread(worker.close)
