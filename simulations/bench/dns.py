"""``python -m simulations.bench.dns``: compare the cost of our DNS answers with Consul's.

Each system is one server and one client, at default settings. The CPU time is that of both. Cases
alternate between the systems. Progress goes to standard error and results to standard output.
"""

import argparse
import asyncio
import contextlib
import os
import platform
import sys
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple
lazy from collections.abc import AsyncIterator, Iterator, Sequence

import asyncio_dgram
import dns.message

from simulations.bench.comparison import run_comparison
from simulations.bench.figure import Goal, Group, Quantity, Samples
from simulations.bench.installation import installed
from simulations.bench.lab import to_stderr
from simulations.bench.options import parse_comparison
from simulations.bench.participant import RELEASE
from simulations.bench.report import Report
from simulations.bench.served import Catalog, Served, add_systems
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.ports import Ports
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent

IN_FLIGHT = 8
"""Queries that wait for their answer at one time."""
NODES, SERVICES = 1000, 10
"""The size of the catalog: 1,000 services with ten instances each."""


class Case(NamedTuple):
    """Queries without EDNS, so that each answer has three records."""

    about: str
    through_client: bool
    goal: float | None
    kind: str = "A"
    names: int = 1


CASES = {
    "server": Case("one service, at the server", through_client=False, goal=0.7),
    "client": Case("one service, through the client", through_client=True, goal=1.0),
    "server-srv": Case("its SRV records, at the server", False, None, "SRV"),  # noqa: FBT003
    "server-many": Case("900 services in turn, at the server", False, None, names=900),  # noqa: FBT003
    "client-many": Case("900 services in turn, through the client", True, None, names=900),  # noqa: FBT003
}
GROUPS = {
    name: Group(
        name,
        case.about,
        (
            Quantity(
                "core",
                "answers per CPU second",
                "/s",
                Goal(case.goal, above=True, against="consul") if case.goal else None,
            ),
            Quantity("rate", "answers per second", "/s"),
        ),
    )
    for name, case in CASES.items()
}


@dataclass
class Pair:
    """A server and its client, and the DNS port of each."""

    system: str
    agents: tuple[Served, Served]
    ports: tuple[int, int]

    async def measure(self, case: Case, catalog: Catalog, seconds: float) -> Samples:
        """Ask for some seconds. The first pass over the names is not timed."""
        names = [catalog.service(n) for n in range(catalog.names) if n % SERVICES][: case.names]
        queries = [
            dns.message.make_query(f"{n}.service.consul", case.kind).to_wire() for n in names
        ]
        port = self.ports[case.through_client]
        await _ask_all(port, iter(queries))
        before, started = self._cpu(), time.perf_counter()

        def until_the_end() -> Iterator[bytes]:
            while True:
                for query in queries:
                    yield query
                    if time.perf_counter() > started + seconds:
                        return

        count = await _ask_all(port, until_the_end())
        took = time.perf_counter() - started
        return {"core": [count / max(self._cpu() - before, 1e-3)], "rate": [count / took]}

    def _cpu(self) -> float:
        return sum(agent.cpu() for agent in self.agents)


async def _ask_all(port: int, queries: Iterator[bytes]) -> int:
    """Send the queries, and count them. Raise `RuntimeError` for an answer without records."""

    async def ask() -> int:
        stream, count = await asyncio_dgram.connect(("127.0.0.1", port)), 0
        with contextlib.closing(stream):
            for query in queries:
                await stream.send(query)
                async with asyncio.timeout(10):
                    answer, _ = await stream.recv()
                if not int.from_bytes(answer[6:8], "big"):
                    raise RuntimeError(
                        f"no records in the answer:\n{dns.message.from_wire(answer)}"
                    )
                count += 1
        return count

    return sum(await asyncio.gather(*(ask() for _ in range(IN_FLIGHT))))


def _agent(
    system: str, command: Sequence[str], role: str, ports: Ports, folder: Path, *flags: str
) -> LocalAgent:
    is_server = role == "server"
    if system == "consul":
        return ConsulAgent(
            role, ports=ports, folder=folder, server=is_server, log_level="info", arguments=flags
        )
    return our_agent(
        role, ports=ports, folder=folder, server=is_server, command=command, arguments=flags
    )


@contextlib.asynccontextmanager
async def _pair(
    system: str, ports: Ports, folder: Path, release: Sequence[str]
) -> AsyncIterator[Pair]:
    command = release if system == RELEASE else DEFAULT_COMMAND
    dns_ports = ports.take(), ports.take()
    server = _agent(
        system, command, "server", ports, folder / "server", f"-dns-port={dns_ports[0]}"
    )
    flags = f"-dns-port={dns_ports[1]}", f"-join=127.0.0.1:{server.gossip[1]}"
    client = _agent(system, command, "client", ports, folder / "client", *flags)

    async def has_leader() -> bool:
        answer = await client.call("GET", "/v1/catalog/nodes", check=False)
        return answer.status == 200

    try:
        for agent in (server, client):
            await agent.start()
            await agent.ready(30.0)
        await eventually(has_leader, within=30.0, what=f"{system} has a leader")
        yield Pair(system, (Served(system, server), Served(system, client)), dns_ports)
    finally:
        await client.process.close()
        await server.process.close()


async def compare(options: argparse.Namespace) -> Report:
    """Run the selected cases on the selected systems."""
    catalog = Catalog(options.nodes, SERVICES)
    about = {
        "nodes": catalog.nodes,
        "seconds": options.seconds,
        "rounds": options.rounds,
        "loop": options.loop,
        "cores": os.cpu_count(),
        "python": platform.python_version(),
    }
    report = Report(options.systems, about, GROUPS)
    async with contextlib.AsyncExitStack() as stack:
        release = stack.enter_context(installed(options))
        ports = stack.enter_context(Ports())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-dns-")))
        pairs = []
        for system in options.systems:
            to_stderr(f"{system}: starting, and storing {catalog.nodes * SERVICES} instances")
            starting = _pair(system, ports, folder / system, release)
            pairs.append(await stack.enter_async_context(starting))
            await pairs[-1].agents[0].fill(catalog)
            await pairs[-1].agents[0].settled()
        for number in range(1, options.rounds + 1):
            for name in options.cases:
                for pair in pairs if number % 2 else pairs[::-1]:
                    to_stderr(f"round {number} of {options.rounds}: {name}: {pair.system}")
                    samples = await pair.measure(CASES[name], catalog, options.seconds)
                    report.add(name, pair.system, samples)
    return report


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.dns",
        description="Measure the DNS interface of our agent beside genuine Consul's.",
        epilog="Consul's binary is found through CONSUL_BIN or the search path.",
    )
    numbers = {
        "nodes": (NODES, "nodes in the catalog"),
        "rounds": (3, "repetitions of the whole run"),
        "seconds": (1.0, "duration of a case"),
    }
    add_systems(parser)
    options = parse_comparison(parser, arguments, {"cases": CASES}, numbers)
    if options.nodes < 2 or options.seconds > 3600:
        parser.error("-nodes must be at least 2, and -seconds at most 3600")
    return options


if __name__ == "__main__":
    sys.exit(run_comparison(compare, parse(None)))
