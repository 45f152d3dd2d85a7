"""Servers for the HTTP benchmark. Each runs on one core and leads a one-member datacenter."""

import asyncio
import contextlib
import json
import os
import ssl
import subprocess
import sys
lazy import argparse
lazy from collections.abc import AsyncIterator, Callable, Iterator, Sequence
lazy from pathlib import Path

from simulations.bench.installation import add_installation_options
from simulations.bench.load import Client, LoadError, Timing, connected, encode, load
from simulations.bench.options import chosen
from simulations.bench.participant import RELEASE
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent, our_agent
from simulations.local.usage import cpu_seconds
from simulations.local.wait import eventually
from simulations.peers.consul import ConsulAgent
lazy from simulations.local.ports import Ports

__all__ = ["SYSTEMS", "WRITERS", "Catalog", "Served", "add_systems", "cores", "served"]

WRITERS = 64
"""The number of connections used to load data."""
QUIET = 0.02
"""CPU seconds per second below which a server counts as idle."""


class Catalog:
    """Test data: `nodes` nodes with `services` services each, and one check per service.

    The first service of each node is ``web``. Every other name has ten instances.
    """

    def __init__(self, nodes: int, services: int) -> None:
        self.nodes = nodes
        self.services = services

    def service(self, number: int) -> str:
        """The name of a service, counted over all nodes."""
        return f"service-{number % self.names}" if number % self.services else "web"

    @property
    def names(self) -> int:
        """The approximate number of service names other than ``web``."""
        return max(1, self.nodes * self.services // 10)

    def registrations(self) -> Iterator[bytes]:
        """Bodies for ``/v1/catalog/register``, one per service."""
        for number in range(self.nodes * self.services):
            yield self.registration(number)

    def registration(self, number: int, output: str = "ok") -> bytes:
        """The body that registers one service with its node and a check that says `output`."""
        node, name = number // self.services, self.service(number)
        id_ = f"{name}-{number}"
        body = {
            "Node": f"node-{node}",
            "Address": f"10.{node >> 16}.{node >> 8 & 255}.{node & 255}",
            "Service": {
                "ID": id_,
                "Service": name,
                "Tags": ["primary", "v1"],
                "Port": 8000 + number % self.services,
                "Meta": {"version": "1.2.3"},
            },
            "Check": {
                "CheckID": f"service:{id_}",
                "Name": f"Service '{name}' check",
                "Status": "passing",
                "ServiceID": id_,
                "Output": output,
            },
        }
        return json.dumps(body).encode()


class Served:
    """One running agent."""

    def __init__(self, system: str, agent: LocalAgent) -> None:
        self.system = system
        self.agent = agent
        self.address = agent.http
        self.https: Served | None = None  # the same agent, at its HTTPS port
        self.tls: ssl.SSLContext | None = None

    def add_https(self, port: int, ca_file: Path) -> None:
        """Set `https`."""
        self.https = Served(self.system, self.agent)
        self.https.address = self.address[0], port
        self.https.tls = ssl.create_default_context(cafile=ca_file)

    def request(self, method: str, target: str, body: bytes = b"") -> bytes:
        """Encode a request to this server."""
        return encode(self.address, method, target, body)

    def connected(
        self, count: int, ready: Callable[[Client], None] = lambda _: None
    ) -> contextlib.AbstractAsyncContextManager[list[Client]]:
        """Open `count` connections; see `simulations.bench.load.connected`."""
        return connected(self.address, count, ready, self.tls)

    def cpu(self) -> float:
        """CPU seconds that it has used so far."""
        return cpu_seconds(self.agent.process.pid)

    async def fill(self, catalog: Catalog) -> Timing:
        """Register everything."""
        bodies = catalog.registrations()

        def next_request() -> bytes | None:
            body = next(bodies, None)
            return None if body is None else self.request("PUT", "/v1/catalog/register", body)

        async with self.connected(WRITERS) as clients:
            return await load(clients, next_request, within=600)

    async def settled(self, within: float = 30.0, busy: float = QUIET) -> None:
        """Wait until the server uses less than `busy` CPU seconds per second."""
        every, before = 0.1, self.cpu()

        def quiet() -> bool:
            nonlocal before
            spent, before = self.cpu() - before, self.cpu()
            return spent < busy * every

        await asyncio.sleep(every)  # or the first sample would cover no time, and always be quiet
        await eventually(quiet, within=within, what=f"{self.system} has nothing to do", every=every)


def cores() -> tuple[int, int]:
    """Return the server core and the client core. They are equal on a single-core machine."""
    usable = sorted(os.sched_getaffinity(0))
    return usable[-1], usable[0]


@contextlib.contextmanager
def _one_core(core: int) -> Iterator[None]:
    """Pin processes started in this block to `core`, and set GOMAXPROCS to 1."""
    before, setting = os.sched_getaffinity(0), os.environ.get("GOMAXPROCS")
    os.sched_setaffinity(0, {core})
    os.environ["GOMAXPROCS"] = "1"
    try:
        yield
    finally:
        os.sched_setaffinity(0, before)
        del os.environ["GOMAXPROCS"]
        if setting is not None:
            os.environ["GOMAXPROCS"] = setting


def _consul(name: str, ports: Ports, folder: Path, settings: str) -> LocalAgent:
    arguments = [f"-config-file={settings}"]
    return ConsulAgent(name, ports=ports, folder=folder, log_level="info", arguments=arguments)


def _agent(
    name: str, ports: Ports, folder: Path, settings: str, command: Sequence[str] = DEFAULT_COMMAND
) -> LocalAgent:
    arguments = ["-log-level=info", f"-config-file={settings}"]
    return our_agent(
        name, ports=ports, folder=folder, server=True, command=command, arguments=arguments
    )


def _https_settings(folder: Path, port: int) -> dict[str, object]:
    """Create a CA and a certificate, and return the settings that serve HTTPS with it."""
    for words in (("ca", "create"), ("cert", "create", "-server")):
        subprocess.run(
            [sys.executable, "-m", "agent", "tls", *words],
            cwd=folder,
            check=True,
            stdout=subprocess.DEVNULL,
        )
    stem = folder / "dc1-server-consul-0"
    return {"ports": {"https": port}, "cert_file": f"{stem}.pem", "key_file": f"{stem}-key.pem"}


def _settings(folder: Path, https_port: int | None = None) -> str:
    """Write a config file that lifts the limit of 200 connections per client."""
    folder.mkdir()
    path = folder / "limits.json"
    https = _https_settings(folder, https_port) if https_port else {}
    path.write_text(json.dumps({"limits": {"http_max_conns_per_client": 0}, **https}))
    return str(path)


SYSTEMS: dict[str, Callable[[str, Ports, Path, str], LocalAgent]] = {
    "consul": _consul,
    "agent": _agent,
}
"""What can be measured: genuine Consul and our agent."""


def add_systems(parser: argparse.ArgumentParser) -> None:
    """Add ``-systems``, which may name a release, and the options of its installation."""
    known = [*SYSTEMS, RELEASE]
    parser.add_argument(
        "-systems",
        "--systems",
        type=lambda text: chosen(parser, "systems", text, known),
        default=",".join(SYSTEMS),
        metavar="A,B",
        help=f"any of {', '.join(known)} (default %(default)s)",
    )
    add_installation_options(parser)


@contextlib.asynccontextmanager
async def served(
    system: str, ports: Ports, folder: Path, release: Sequence[str] = (), *, https: bool = False
) -> AsyncIterator[Served]:
    """Start a server on the server core and wait until it is the leader.

    `release` is the command of the system of that name. `https` also opens an HTTPS port.
    """
    https_port = ports.take() if https else None
    place = system, ports, folder, _settings(folder, https_port)
    agent = _agent(*place, release) if system == RELEASE else SYSTEMS[system](*place)
    try:
        with _one_core(cores()[0]):
            await agent.start()
        await agent.ready(30.0)

        async def leads() -> bool:
            return bool((await agent.call("GET", "/v1/status/leader", within=2.0)).json())

        await eventually(leads, within=30.0, what=lambda: f"it leads{agent.process.tail()}")
        server = Served(system, agent)
        if https_port:
            server.add_https(https_port, folder / "consul-agent-ca.pem")
        yield server
    except (TimeoutError, LoadError) as error:
        error.add_note(agent.process.tail())
        raise
    finally:
        await agent.process.close()
