"""Run a plan with datacenters in virtual time.

The gossip core alone has no servers and forwards no events, so such a plan runs whole agents. Its
steps, observer and expectations are those of `simulations.cluster.experiment`. Only the processes,
the network, the clocks and the randomness are replaced.
"""

import asyncio
import logging
from functools import partial
from itertools import count
from math import inf
lazy from collections.abc import Callable
lazy from pathlib import Path

from simulations.cluster.experiment import Experiment, Testbed, allow_open_files
from simulations.cluster.network.simulated import SimulatedNetwork
from simulations.cluster.observe import Observer
from simulations.cluster.pool import Pool
from simulations.cluster.virtual_limits import check_virtual
from simulations.cluster.virtual_process import VirtualNode
from simulations.local.ports import Ports
from simulations.local.scratch import ScratchFolder
from simulations.virtual import VirtualLoop
from simulations.virtual.loop import START
from simulations.virtual_agent import simulated_system
from simulations.world.network import Weather
lazy from simulations.campaign.campaign import Checks
lazy from simulations.cluster.results.live import Row
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["run_datacenters"]

FIRST_PORT = 8300


def run_datacenters(
    plan: Plan,
    seed: int,
    *,
    one_way: float | None,
    on_progress: Callable[[str], None],
    fail_fast: bool,
    checks: Checks | None,
) -> Record:
    """See `simulations.cluster.virtual.run_virtual`.

    `checks` check nothing here. They receive only the trace, the fault counts and the duration.
    """
    check_virtual(plan)
    allow_open_files()
    loop = VirtualLoop(seed, weather=Weather(latency=one_way) if one_way else None, limit=inf)
    exceptions = _Exceptions()

    async def run(folder: Path) -> Record:
        experiment = Experiment(
            _testbed(plan, loop, folder),
            lambda row: on_progress(_progress(plan, row)),
            seed=seed,
            count_traffic=True,
        )
        async with experiment.started():
            record = await (experiment.run_until_failure() if fail_fast else experiment.run())
            if checks:
                checks.conclude_unchecked(loop.trace, loop.covered, loop.time() - START)
            record.warnings += exceptions.warnings()
            return record

    with (
        ScratchFolder("gossip-") as folder,
        simulated_system(loop, seed, exceptions),
        asyncio.Runner(loop_factory=lambda: loop) as runner,
    ):
        record = runner.run(run(folder))
    # A step is recorded when it has finished, and here several can begin at exactly the same time.
    record.deeds.sort(key=lambda deed: (deed.at, deed.step or 0))
    record.facts.clear()  # they are about processes and their CPU time
    record.end_faults(min(plan.seconds, record.length))
    return record


def _testbed(plan: Plan, loop: VirtualLoop, folder: Path) -> Testbed:
    ports = _Ports()
    observer = Observer.of_plan(plan)
    pool = Pool(plan, folder, ports, None, observer, stand_in=partial(VirtualNode, loop))
    return Testbed("simulator", None, ports, observer, pool, SimulatedNetwork(loop, folder))


def _progress(plan: Plan, row: Row) -> str:
    if row.at is None:
        return f"{row.what}: {row.running} of {plan.nodes} nodes run"
    if row.at > plan.seconds:
        return f"second {row.at:.0f}, waiting for the last checks"
    return f"measuring second {row.at:.0f} of {plan.seconds:.0f}"


class _Ports(Ports):
    """The same ports in every run. No real socket is bound."""

    def __init__(self) -> None:
        super().__init__()
        self._unused = count(FIRST_PORT)

    def take(self, preferred: int | None = None) -> int:  # noqa: ARG002 - a pool prefers none
        return next(self._unused)


class _Exceptions(logging.Handler):
    """Keeps the first exception that an agent logs, because the agents have no log files."""

    def __init__(self) -> None:
        super().__init__()
        self._first = ""

    def emit(self, record: logging.LogRecord) -> None:
        if record.exc_info and not self._first:
            self._first = f"{record.getMessage().splitlines()[0]}: {record.exc_info[1]!r}"

    def warnings(self) -> list[str]:
        return [f"An agent logged an exception: {self._first}"] if self._first else []
