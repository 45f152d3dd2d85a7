"""``python -m simulations.bench.blocking``: pauses while many blocking queries end at once.

One server on one core holds a blocking query on each connection. Another process pings its gossip
port all the time, and the slowest ack is the pause. On a busy machine that includes waiting for the
core, so the server's CPU time during one ping is reported too. The limit of connections per client
is lifted. Progress goes to standard error and results to standard output.
"""

import argparse
import contextlib
import os
import platform
import resource
import signal
import sys
import tempfile
import time
from pathlib import Path
lazy from collections.abc import Sequence

from simulations.bench.comparison import run_comparison
from simulations.bench.figure import Group, Quantity, Samples
from simulations.bench.installation import installed
from simulations.bench.lab import to_stderr
from simulations.bench.load import LoadError, checked
from simulations.bench.options import parse_comparison
from simulations.bench.pinger import Pinger
from simulations.bench.report import Report
from simulations.bench.served import Catalog, add_systems, served
from simulations.local.ports import Ports
from simulations.local.wait import eventually
lazy from simulations.bench.load import Answer, Client
lazy from simulations.bench.served import Served

WITHIN = 120.0
"""Seconds for one step."""
BUSY = 0.1
"""CPU seconds per second from which a server does more than answer the pings."""
STEP = 100
"""Queries that are sent at a time, unless the case is about sending them at once."""

CASES = {
    "open": "clients connect, one after another, and each sends a query",
    "kv": "a write wakes all queries for a key",
    "again": "all clients send their next query at once",
    "event": "an event wakes all queries for the event list",
    "health": "a check's new output wakes all queries for a service",
    "timeout": "the waits of all queries for the event list time out",
    "close": "all clients close their connections",
    "stop": "the server gets SIGTERM",
}
"""The cases in the order they run."""
GROUPS = {
    name: Group(
        name,
        about,
        (
            Quantity("ack", "slowest ack", "ms"),
            Quantity("busy", "most CPU time before an ack", "ms"),
            Quantity("cpu", "CPU time in all", "s"),
        ),
    )
    for name, about in CASES.items()
}
KEY, EVENTS, HEALTH = "/v1/kv/watched?", "/v1/event/list?", "/v1/health/service/web?"


class Watchers:
    """The connections to one server. Each has at most one blocking query."""

    def __init__(self, server: Served, count: int) -> None:
        self._server, self._count = server, count
        self._connections = contextlib.AsyncExitStack()
        self._clients: list[Client] = []
        self._answers: list[Answer | LoadError] = []
        self._held = ""  # the target of the queries that wait
        self._changes = 0
        self._took = 0.0  # seconds, the last time that all queries were sent

    async def measure(self, case: str, pinger: Pinger) -> Samples:
        """Bring the connections into the state that a case needs, and run it."""
        target = {"open": KEY, "kv": KEY, "health": HEALTH}.get(case, EVENTS)
        if case in {"again", "timeout"} and not self._clients:
            await self._hold(KEY)
        if self._held and (self._held != target or case in {"again", "timeout"}):
            await self._wake()
        if case == "timeout":
            await self._hold(target, wait=2 + 2 * self._took)
        elif case not in {"open", "again"} and not self._held:
            await self._hold(target)
        await self._server.settled(WITHIN, BUSY)
        pinger.start(self._server.agent)
        match case:
            case "open" | "again":
                await self._hold(target, step=self._count)
            case "timeout":
                await self._answered()
            case "close":
                await self.close()
            case "stop":
                self._server.agent.process.signal(signal.SIGTERM)
                await self._server.agent.process.wait(WITHIN)
            case _:
                await self._wake()
        if case != "stop":
            await self._server.settled(WITHIN, BUSY)
        ack, busy, cpu = pinger.stop()
        return {"ack": [1e3 * ack], "busy": [1e3 * busy], "cpu": [cpu]}

    async def close(self) -> None:
        """Close all connections."""
        await self._connections.aclose()
        self._clients, self._held = [], ""

    async def change(self, target: str) -> None:
        """Change the answer to a target."""
        self._changes += 1
        value = str(self._changes)
        path, body = {
            KEY: ("/v1/kv/watched", value.encode()),
            EVENTS: ("/v1/event/fire/deploy", value.encode()),
            HEALTH: ("/v1/catalog/register", Catalog(1, 1).registration(0, value)),
        }[target]
        async with self._server.connected(1) as (client,):
            await client.call(self._server.request("PUT", path, body))

    async def _hold(self, target: str, wait: float = 600, step: int = STEP) -> None:
        """Let every connection wait for a target, until `wait` seconds from now."""
        async with self._server.connected(1) as (client,):
            index = (await client.call(self._server.request("GET", target))).index
        self._held, self._answers = target, []
        began = time.monotonic()

        def ask(client: Client) -> None:
            query = f"{target}index={index}&wait={max(began + wait - time.monotonic(), 0.001):.3f}s"
            client.ask(self._server.request("GET", query), self._answers.append)

        if not self._clients:
            opening = self._server.connected(self._count, ask)
            self._clients = await self._connections.enter_async_context(opening)
        else:
            # A server counts a wait from when it reads the query, so it must keep up with us.
            async with self._server.connected(1) as (last,):
                for start in range(0, self._count, step):
                    for client in self._clients[start : start + step]:
                        ask(client)
                    await last.call(self._server.request("GET", target), within=WITHIN)
        await self._server.settled(WITHIN, BUSY)
        self._took = time.monotonic() - began
        if self._answers:
            checked(self._answers[0])
            raise LoadError(f"{self._server.system}: {len(self._answers)} queries did not wait")

    async def _wake(self) -> None:
        await self.change(self._held)
        await self._answered()

    async def _answered(self) -> None:
        await eventually(
            lambda: len(self._answers) == self._count, within=WITHIN, what="all queries end"
        )
        for answer in self._answers:
            checked(answer)
        self._held = ""


async def compare(options: argparse.Namespace) -> Report:
    """Run the selected cases on the selected systems. Each round starts new servers."""
    about = {
        "queries": options.queries,
        "rounds": options.rounds,
        "loop": options.loop,
        "cores": os.cpu_count(),
        "python": platform.python_version(),
    }
    report = Report(options.systems, about, GROUPS)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with installed(options) as release, Ports() as ports, contextlib.closing(Pinger()) as pinger:
        for number in range(1, options.rounds + 1):
            for system in options.systems if number % 2 else options.systems[::-1]:
                async with contextlib.AsyncExitStack() as stack:
                    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-held-"))
                    starting = served(system, ports, Path(folder, system), release)
                    watchers = Watchers(await stack.enter_async_context(starting), options.queries)
                    stack.push_async_callback(watchers.close)
                    for target in (KEY, EVENTS, HEALTH):
                        await watchers.change(target)
                    for name in (name for name in CASES if name in options.cases):
                        to_stderr(f"round {number} of {options.rounds}: {name}: {system}")
                        report.add(name, system, await watchers.measure(name, pinger))
    return report


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.blocking",
        description="Measure how late a server answers pings while many blocking queries end.",
        epilog="Consul's binary is found through CONSUL_BIN or the search path."
        " 10,000 queries need a hard limit of 16,384 open files.",
    )
    numbers = {
        "queries": (10_000, "blocking queries, each on its own connection"),
        "rounds": (1, "repetitions of the whole run"),
    }
    add_systems(parser)
    return parse_comparison(parser, arguments, {"cases": CASES}, numbers)


if __name__ == "__main__":
    sys.exit(run_comparison(compare, parse(None)))
