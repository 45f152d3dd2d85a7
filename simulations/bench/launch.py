"""``python -m simulations.bench.launch``: how fast our tools start many agents, and their memory.

These agents are forks. `simulations.bench.peers` measures agents that are separate programs.
"""

import argparse
import asyncio
import os
import random
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import fmean
lazy from collections.abc import Awaitable, Callable

from simulations.bench.comparison import run_comparison
from simulations.bench.figure import Goal, Group, Quantity, Samples
from simulations.bench.lab import Lab, to_stderr
from simulations.bench.options import parse_comparison
from simulations.bench.report import Report
from simulations.cluster.cluster import LocalCluster
from simulations.cluster.observe import Observer
from simulations.cluster.pool import Pool
from simulations.fixture.base import Options
from simulations.fixture.processes import ProcessCluster
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.python import python_module
from simulations.local.usage import cpu_seconds, memory
from simulations.local.wait import eventually
from simulations.plans.plan import Plan

SECOND = Goal(1.0, against=None)
LAUNCH = Group(
    "launch",
    "until the last agent answers, including the start of the nursery",
    (
        Quantity("demo", "make run", "s", SECOND),
        Quantity("plan", "simulations cluster, joining meanwhile", "s", SECOND),
        Quantity("first", "LocalCluster, as in the fixture", "s", SECOND),
        Quantity("later", "... with the nursery running", "s", SECOND),
        Quantity("joined", "fixture, joined, nursery running", "s"),
        Quantity("cpu", "CPU per agent until joined", "s"),
        Quantity("pss", "memory, shared pages divided", "MiB", Goal(1.0, against="consul")),
    ),
)


async def _demo(size: int, folder: Path, stack: AsyncExitStack) -> Samples:
    with Ports() as ports:  # the command reserves the port again
        port = ports.take()
    flags = (f"-n={size}", f"--http-port={port}", f"--keep={folder}")
    demo = Process("demo", [*python_module("simulations"), "agents", *flags], log=folder / "log")
    started = time.monotonic()
    await stack.enter_async_context(demo)
    await eventually(lambda: " pid " in demo.log.read_text(), within=60, what=demo.tail)
    return {"demo": [time.monotonic() - started]}


async def _plan(size: int, folder: Path, stack: AsyncExitStack) -> Samples:
    observer = Observer()
    pool = Pool(Plan(nodes=size), folder, stack.enter_context(Ports()), None, observer)
    stack.push_async_callback(pool.close)
    stack.push_async_callback(observer.close)
    await pool.begin()
    return {"plan": [observer.now]}


async def _fixture(size: int, _folder: Path, stack: AsyncExitStack) -> Samples:
    samples: Samples = {}
    for key in ("first", "later"):
        started = time.monotonic()
        async with LocalCluster(size, join=False):
            samples[key] = [time.monotonic() - started]
    cluster = ProcessCluster(Options(kind="processes", nodes=size), asyncio.get_running_loop())
    stack.push_async_callback(cluster.close)
    started = time.monotonic()
    await cluster.start()
    samples["joined"] = [time.monotonic() - started]
    return samples | _cost([cluster[name].process.pid for name in cluster.names])


async def _consul(size: int, _folder: Path, stack: AsyncExitStack) -> Samples:
    lab, started = Lab(size, 0, 1, to_stderr, None), time.monotonic()
    pool = await stack.enter_async_context(lab.pool("consul", joined=False))
    seconds = time.monotonic() - started
    joined = await pool.join(within=3)
    cost = _cost([agent.process.pid for agent in pool.agents])
    return {"demo": [seconds], "joined": [seconds + joined], **cost}


def _cost(pids: list[int]) -> Samples:
    return {
        "cpu": [fmean(map(cpu_seconds, pids))],
        "pss": [fmean(memory(pid).pss for pid in pids) / 2**20],
    }


SYSTEMS: dict[str, list[Callable[[int, Path, AsyncExitStack], Awaitable[Samples]]]] = {
    "consul": [_consul],
    "agent": [_demo, _plan, _fixture],
}


async def compare(options: argparse.Namespace) -> Report:
    """Launch a pool in each way, once per round."""
    report = Report(options.systems, {"agents": options.n}, {LAUNCH.name: LAUNCH})
    for system in options.systems * options.rounds:
        to_stderr(f"{system}: starting {options.n} agents")
        for launch in SYSTEMS[system]:
            os.environ["PYTHONHASHSEED"] = str(random.getrandbits(32))  # forces a new nursery
            with tempfile.TemporaryDirectory(
                prefix="gossip-", ignore_cleanup_errors=True
            ) as folder:
                async with AsyncExitStack() as stack:
                    report.add(LAUNCH.name, system, await launch(options.n, Path(folder), stack))
    return report


def main() -> int:
    """Run the command and return its exit status."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.launch", description=__doc__)
    numbers = {"n": (30, "agents"), "rounds": (3, "repetitions of the whole run")}
    options = parse_comparison(parser, None, {"systems": SYSTEMS}, numbers, ("text", "json"))
    if not 2 <= options.n <= 100:
        parser.error("-n must be between 2 and 100")
    return run_comparison(compare, options)


if __name__ == "__main__":
    sys.exit(main())
