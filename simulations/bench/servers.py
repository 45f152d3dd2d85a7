"""``python -m simulations.bench.servers``: three servers on etcd beside three of Consul.

Every round starts new datacenters and ends by killing their leaders. All processes share all cores.
Cases alternate between the systems, so background load affects both equally.
"""

import argparse
import contextlib
import itertools
import os
import sys
import tempfile
from pathlib import Path
lazy from collections.abc import Sequence

from simulations.bench.comparison import run_comparison
from simulations.bench.figure import Goal, Group, Quantity
from simulations.bench.lab import to_stderr
from simulations.bench.options import parse_comparison
from simulations.bench.report import Report
from simulations.bench.served import SYSTEMS
from simulations.bench.trio import consul_trio, our_trio

EXAMPLES = """examples:
  python -m simulations.bench.servers                     everything, about three minutes
  python -m simulations.bench.servers -cases kill-leader -raft-multiplier 1
  python -m simulations.bench.servers -systems agent -cases write-leader-32 -format json

Binaries are found through CONSUL_BIN and ETCD_BIN, or the search path.
"""
KINDS = {"write": "change a key", "read": "read a key", "consistent": "read a key with ?consistent"}
LOADS = {
    f"{kind}-{role}-{clients}": (kind, role, clients)
    for kind, role, clients in itertools.product(KINDS, ("leader", "follower"), (1, 32))
}
KILLS = {"kill-etcd": "etcd's leader", "kill-leader": "the leading server"}


def _load_group(name: str, kind: str) -> Group:
    rate = Goal(1.0 if kind == "write" else 0.67, above=True, against="consul")
    latency = Goal(1.5, against="consul")
    quantities = (
        Quantity("rate", "requests per second", "/s", rate),
        Quantity("median", "answer, median", "ms", latency),
        Quantity("p99", "answer, p99", "ms", latency),
        Quantity("cpu", "servers' CPU per request", "ms"),
        Quantity("etcd", "etcd's CPU per request", "ms"),
    )
    return Group(name, KINDS[kind], quantities)


_FAILOVER = (
    Quantity("gap", "longest time without writes", "s", Goal(3.0, against=None)),
    Quantity("election", "until another leads", "s"),
)
GROUPS = {
    **{name: _load_group(name, kind) for name, (kind, _, _) in LOADS.items()},
    **{name: Group(name, f"SIGKILL for {victim}", _FAILOVER) for name, victim in KILLS.items()},
}
"""The cases in the order they run. The last one leaves a server dead."""


async def _round(options: argparse.Namespace, report: Report, number: int) -> None:
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-servers-")))
        progress = f"round {number} of {options.rounds}"
        to_stderr(f"{progress}: starting")
        starts = {"agent": our_trio(folder), "consul": consul_trio(folder, options.raft_multiplier)}
        trios = {name: await stack.enter_async_context(starts[name]) for name in report.systems}
        for trio in trios.values():
            await trio.prepare()
        for turn, name in enumerate((name for name in GROUPS if name in options.cases), number):
            for system in trios if turn % 2 else reversed(trios):
                to_stderr(f"{progress}: {name}: {system}")
                if name in LOADS:
                    samples = await trios[system].requests(*LOADS[name], options.seconds)
                else:
                    samples = await trios[system].failover(of_etcd=name == "kill-etcd")
                report.add(name, system, samples)


async def compare(options: argparse.Namespace) -> Report:
    """Run the selected cases on the selected systems."""
    about = {name: getattr(options, name) for name in ("seconds", "rounds", "raft_multiplier")}
    report = Report(
        list(dict.fromkeys(options.systems)), {**about, "cores": os.cpu_count()}, GROUPS
    )
    for number in range(1, options.rounds + 1):
        await _round(options, report, number)
    return report


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.servers",
        description="Measure three of our servers on etcd beside three of genuine Consul.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    numbers = {
        "rounds": (3, "repetitions of the whole run"),
        "seconds": (1.0, "duration of a load test"),
        "raft-multiplier": (5, "scales Consul's election timeouts"),
    }
    return parse_comparison(parser, arguments, {"systems": SYSTEMS, "cases": GROUPS}, numbers)


if __name__ == "__main__":
    sys.exit(run_comparison(compare, parse(None)))
