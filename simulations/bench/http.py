"""``python -m simulations.bench.http``: compare our HTTP performance with Consul's.

Each server leads a one-member datacenter with the same catalog. The servers share one core and the
clients use another. Cases alternate between the servers, so background load affects both equally.
Requests per CPU second estimate the throughput of a dedicated core. Progress goes to standard error
and results to standard output.
"""

import argparse
import asyncio
import contextlib
import os
import platform
import resource
import sys
import tempfile
import time
from dataclasses import dataclass
from itertools import cycle, islice, repeat
from pathlib import Path
lazy from collections.abc import Iterator, Sequence

from simulations.bench.comparison import run_comparison
from simulations.bench.figure import Goal, Group, Quantity, Samples
from simulations.bench.installation import installed
from simulations.bench.lab import share, to_stderr
from simulations.bench.load import Answer, Client, LoadError, checked, load
from simulations.bench.options import parse_comparison
from simulations.bench.report import Report
from simulations.bench.served import WRITERS, Catalog, Served, add_systems, cores, served
from simulations.local.ports import Ports

EVENTS = 300
"""Events fired before measuring, enough to fill the event list."""
SLOWEST = 0.1
"""The latency limit in seconds for any request, at any catalog size."""
REPEATS = 5
"""Repetitions within a case, such as the requests to each endpoint of the full catalog."""
WAIT = "wait=120s"
KEYS = "/v1/kv/bench/"
EXAMPLES = """examples:
  python -m simulations.bench.http                                  everything, about five minutes
  python -m simulations.bench.http -cases kv-get,kv-put,kv-wake,kv-tree    keys alone, no catalog
  python -m simulations.bench.http -cases members,fire -nodes 10    two cases, on a small catalog
  python -m simulations.bench.http -systems agent -format json      ours alone, as JSON

Consul's binary is found through CONSUL_BIN or the search path.
"""


@dataclass(frozen=True)
class Request:
    """A request that is sent again and again."""

    about: str
    target: str
    method: str = "GET"
    body: bytes = b""
    goal: float = 0.5
    """The minimum ratio of our requests per CPU second to Consul's."""


REQUESTS = {
    "members": Request("the members", "/v1/agent/members"),
    "self": Request("the agent itself", "/v1/agent/self"),
    "fire": Request(
        "fire an event; in a pool of several, ours take 816 a second so that everybody gets every one",
        "/v1/event/fire/deploy",
        "PUT",
        b"x" * 30,
        goal=1.0,
    ),
    "events": Request("list the events, of which there are 256", "/v1/event/list"),
    "catalog": Request("ten instances of a service", "/v1/catalog/service/service-1"),
    "health": Request("the same with their checks", "/v1/health/service/service-1"),
}

FULL = {
    "nodes": "/v1/catalog/nodes",
    "names": "/v1/catalog/services",
    "few": "/v1/catalog/service/service-1",
    "many": "/v1/catalog/service/web",
    "node": "/v1/catalog/node/node-1",
    "health of a node": "/v1/health/node/node-1",
    "checks": "/v1/health/checks/web",
    "health of few": "/v1/health/service/service-1",
    "health of many": "/v1/health/service/web?passing",
    "every check": "/v1/health/state/any",
    "members": "/v1/agent/members",
    "self": "/v1/agent/self",
    "events": "/v1/event/list",
}
"""Endpoints of the full catalog."""


def _request_group(name: str, about: str, ratio: float) -> Group:
    goal = Goal(ratio, above=True, against="consul")
    return Group(
        name,
        about,
        (
            Quantity("core", "requests per CPU second", "/s", goal),
            Quantity("rate", "requests per second", "/s"),
            Quantity("median", "answer, median", "ms"),
            Quantity("p99", "answer, p99", "ms"),
        ),
    )


_NEVER_SLOW = Goal(1e3 * SLOWEST, against=None)
GROUPS: dict[str, Group] = {
    **{name: _request_group(name, one.about, one.goal) for name, one in REQUESTS.items()},
    "fire-https": Group(
        "fire-https",
        "fire an event over kept HTTPS connections",
        (
            Quantity("core", "requests per CPU second", "/s"),
            Quantity("share", "compared with plain HTTP", "x", Goal(0.7, above=True, against=None)),
        ),
    ),
    "watch-events": Group(
        "watch-events",
        "blocking queries for the full event list, which an event ends",
        (Quantity("core", "queries per CPU second", "/s"),),
    ),
    "kv-get": _request_group("kv-get", "read one key, each in turn", 1.5),
    "kv-put": _request_group("kv-put", "change one key, each in turn, synced to disk", 1.0),
    "kv-tree": Group(
        "kv-tree",
        "read all keys recursively, each time after one has changed",
        (Quantity("median", f"answer, median of {REPEATS}", "ms", Goal(2.0, against="consul")),),
    ),
    **{
        name: Group(
            name,
            f"{about}, until clients that wait have the answer",
            (
                Quantity("first", "first", "ms"),
                Quantity("median", "median", "ms"),
                Quantity("p99", "p99", "ms", Goal(ratio, against="consul")),
                Quantity("last", "last", "ms"),
            ),
        )
        for name, about, ratio in (
            ("wake-event", "from firing an event", 1.5),
            ("wake-health", "from registering a check", 1.5),
            ("kv-wake", "from changing a key", 0.5),
        )
    },
    "fill": Group(
        "fill",
        "registering nodes, services and checks, and asking for all of them",
        (
            Quantity("rate", "registrations per second", "/s"),
            Quantity("core", "registrations per CPU second", "/s"),
            Quantity("cold", "slowest first answer of any endpoint", "ms", _NEVER_SLOW),
        ),
    ),
    "full": Group(
        "full",
        "one request at a time to the full catalog",
        tuple(
            Quantity(key, f"{target}, slowest of {REPEATS}", "ms", _NEVER_SLOW)
            for key, target in FULL.items()
        ),
    ),
}


@dataclass
class Bench:
    """One run.

    Attributes:
        catalog: the data registered with each server.
        seconds: the duration of a load test.
        connections: the number of connections in a load test.
        waiters: the number of blocking queries that wait for one change.
        keys: the number of stored keys, each with a 100-byte value.
        changes: a counter that makes each written value unique.
    """

    catalog: Catalog
    seconds: float
    connections: int
    waiters: int
    keys: int
    changes: int = 0

    async def prepare(self, server: Served) -> Samples:
        """Fill a catalog and the list of events."""
        before = server.cpu()
        timing = await server.fill(self.catalog)
        rate = len(timing.times)
        samples = {"rate": [rate / timing.seconds], "core": [rate / (server.cpu() - before)]}
        fire = server.request("PUT", "/v1/event/fire/deploy", b"x" * 30)
        async with server.connected(self.connections) as clients:
            fires = repeat(fire, EVENTS)
            await load(clients, lambda: next(fires, None), within=60)
        async with server.connected(1) as (client,):
            times = [await _time(client, server, target) for target in FULL.values()]
        return {**samples, "cold": [1e3 * max(times)]}

    async def prepare_keys(self, server: Served) -> None:
        """Create the keys."""
        puts = islice(self._puts(server), self.keys)
        async with server.connected(WRITERS) as clients:
            await load(clients, lambda: next(puts, None), within=600)

    def _puts(self, server: Served) -> Iterator[bytes]:
        """Write each key in turn, with new values because a server may skip unchanged ones."""
        for number in cycle(range(self.keys)):
            self.changes += 1
            yield server.request("PUT", f"{KEYS}{number}", b"%0100d" % self.changes)

    async def measure(self, name: str, server: Served) -> Samples:
        """Measure one of `GROUPS` once."""
        if name == "fire-https":
            return await self._fire_over_https(server)
        if request := REQUESTS.get(name):
            data = server.request(request.method, request.target, request.body)
            return await self._load(server, repeat(data))
        if name == "watch-events":
            return await self._watch_events(server)
        if name == "kv-get":
            gets = [server.request("GET", f"{KEYS}{number}") for number in range(self.keys)]
            return await self._load(server, cycle(gets))
        if name == "kv-put":
            return await self._load(server, self._puts(server))
        if name == "kv-wake":
            return await self._wake(server, f"{KEYS}0", next(self._puts(server)))
        if name == "kv-tree":
            return await self._tree(server)
        if name == "full":
            return await self._full(server)
        self.changes += 1
        if name == "wake-event":
            fire = server.request("PUT", "/v1/event/fire/deploy", b"%d" % self.changes)
            return await self._wake(server, "/v1/event/list?name=deploy", fire)
        body = self.catalog.registration(1, f"ok {self.changes}")
        change = server.request("PUT", "/v1/catalog/register", body)
        return await self._wake(server, f"/v1/health/service/{self.catalog.service(1)}", change)

    async def _fire_over_https(self, server: Served) -> Samples:
        """Measure plain HTTP before and after, so that a drift in speed cancels out."""
        assert server.https is not None  # noqa: S101 - `compare` asks for it with this case
        before, secure, after = [
            (await self.measure("fire", port))["core"][0] for port in (server, server.https, server)
        ]
        return {"core": [secure], "share": [2 * secure / (before + after)]}

    async def _load(self, server: Served, requests: Iterator[bytes]) -> Samples:
        async with server.connected(self.connections) as clients:
            for client in clients:  # keep connection setup out of the timing
                await client.call(next(requests))
            before, deadline = server.cpu(), time.perf_counter() + self.seconds
            timing = await load(
                clients,
                lambda: next(requests) if time.perf_counter() < deadline else None,
                within=self.seconds + 30,
            )
            spent = server.cpu() - before
        return {
            "core": [len(timing.times) / spent],
            "rate": [len(timing.times) / timing.seconds],
            "median": [1e3 * share(timing.times, 0.5)],
            "p99": [1e3 * share(timing.times, 0.99)],
        }

    async def _wake(self, server: Served, target: str, change: bytes) -> Samples:
        woken: list[float] = []
        everybody: asyncio.Future[None] = asyncio.get_running_loop().create_future()

        def done(result: Answer | LoadError) -> None:
            woken.append(time.perf_counter())
            if everybody.done():
                return
            try:
                checked(result)
            except LoadError as error:
                everybody.set_exception(error)
                return
            if len(woken) == self.waiters:
                everybody.set_result(None)

        async with server.connected(1) as (writer,):
            index = (await writer.call(server.request("GET", target))).index
            mark = "&" if "?" in target else "?"
            query = server.request("GET", f"{target}{mark}index={index}&{WAIT}")
            async with server.connected(self.waiters, lambda waiter: waiter.ask(query, done)):
                await server.settled()
                if woken:
                    raise LoadError(f"{server.system}: {len(woken)} clients did not wait")
                started = time.perf_counter()
                await writer.call(change)
                async with asyncio.timeout(60):
                    await everybody
        times = [1e3 * (at - started) for at in woken]
        parts = {"first": 0.0, "median": 0.5, "p99": 0.99, "last": 1.0}
        return {key: [share(times, part)] for key, part in parts.items()}

    async def _watch_events(self, server: Served) -> Samples:
        """Count the CPU of whole queries, from request to answer, on connections that stay open."""
        fire = server.request("PUT", "/v1/event/fire/deploy", b"x" * 30)
        async with server.connected(1 + self.waiters) as (writer, *waiters):
            index = (await writer.call(server.request("GET", "/v1/event/list"))).index
            await server.settled()
            before = server.cpu()
            for _ in range(REPEATS):
                query = server.request("GET", f"/v1/event/list?index={index}&{WAIT}")
                calls = [asyncio.ensure_future(waiter.call(query)) for waiter in waiters]
                await server.settled()
                if any(call.done() for call in calls):
                    raise LoadError(f"{server.system}: a client did not wait")
                await writer.call(fire)
                answers = await asyncio.gather(*calls)
                index = answers[0].index
            spent = server.cpu() - before
        return {"core": [REPEATS * self.waiters / spent]}

    async def _tree(self, server: Served) -> Samples:
        times = []
        async with server.connected(1) as (client,):
            for put in islice(self._puts(server), REPEATS):
                await client.call(put)  # invalidates any cached answer
                times.append(await _time(client, server, f"{KEYS}?recurse"))
        return {"median": [1e3 * share(sorted(times), 0.5)]}

    async def _full(self, server: Served) -> Samples:
        samples: Samples = {}
        async with server.connected(1) as (client,):
            for key, target in FULL.items():
                self.changes += 1
                for number in (0, 1):  # change both kinds of service to invalidate caches
                    body = self.catalog.registration(number, f"ok {self.changes}")
                    await client.call(server.request("PUT", "/v1/catalog/register", body))
                times = [await _time(client, server, target) for _ in range(REPEATS)]
                samples[key] = [1e3 * max(times)]
        return samples


async def _time(client: Client, server: Served, target: str) -> float:
    started = time.perf_counter()
    await client.call(server.request("GET", target))
    return time.perf_counter() - started


async def compare(options: argparse.Namespace) -> Report:
    """Run the selected cases on the selected systems."""
    uses_keys = [name.startswith("kv-") for name in options.cases]
    catalog = Catalog(0 if all(uses_keys) else options.nodes, options.services)
    keys = options.keys if any(uses_keys) else 0
    about = {
        "nodes": catalog.nodes,
        "services": catalog.nodes * catalog.services,
        "keys": keys,
        "connections": options.connections,
        "waiters": options.waiters,
        "seconds": options.seconds,
        "rounds": options.rounds,
        "cores": os.cpu_count(),
        "python": platform.python_version(),
    }
    report = Report(options.systems, about, GROUPS)
    async with contextlib.AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gossip-http-")))
        release = stack.enter_context(installed(options))
        https = "fire-https" in options.cases
        servers = []
        for system in options.systems:
            to_stderr(f"{system}: starting")
            starting = served(system, ports, folder / system, release, https=https)
            servers.append(await stack.enter_async_context(starting))
        os.sched_setaffinity(0, {cores()[1]})
        bench = Bench(catalog, options.seconds, options.connections, options.waiters, keys)
        for server in servers:
            to_stderr(f"{server.system}: storing {about['services']} services and {keys} keys")
            if catalog.nodes:
                report.add("fill", server.system, await bench.prepare(server))
            await bench.prepare_keys(server)
        turn = 0
        for number in range(1, options.rounds + 1):
            for name in options.cases:
                turn += 1
                for server in servers if turn % 2 else servers[::-1]:
                    to_stderr(f"round {number} of {options.rounds}: {name}: {server.system}")
                    await server.settled()
                    report.add(name, server.system, await bench.measure(name, server))
    return report


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the command line. Exit with status 2 on bad usage."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.http",
        description="Measure the HTTP interface of our agent beside genuine Consul's.",
        epilog=EXAMPLES,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    cases = [name for name in GROUPS if name != "fill"]
    numbers = {
        "nodes": (1000, "nodes in the catalog"),
        "services": (10, "services on each node"),
        "keys": (10_000, "keys in the store"),
        "rounds": (5, "repetitions of the whole run"),
        "seconds": (1.0, "duration of a load test"),
        "connections": (8, "connections per load test"),
        "waiters": (1000, "clients that wait for one change"),
    }
    add_systems(parser)
    return parse_comparison(parser, arguments, {"cases": cases}, numbers)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    options = parse(arguments)
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    return run_comparison(compare, options)


if __name__ == "__main__":
    sys.exit(main())
