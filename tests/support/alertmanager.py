"""Genuine Alertmanagers on loopback: one alone, or a cluster, which is a plain memberlist pool."""

import json
import os
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

from simulations.local.http_requests import request
from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.prerequisites import require, require_namespaces

QUIET = {"route": {"receiver": "nobody"}, "receivers": [{"name": "nobody"}]}
"""A configuration that notifies nobody."""


def _program():
    """Debian's build reads templates in /usr/share. An unpacked one gets its own mounted there."""
    binary = require("alertmanager")
    share = Path(binary).resolve().parent.parent / "share"
    if share == Path("/usr/share") or not (share / "prometheus/alertmanager").is_dir():
        return [binary]
    user = ["--map-root-user"] if os.geteuid() else []
    script = 'mount --bind "$0" /usr/share && exec "$@"'
    inside = ["unshare", "--mount", *user, "sh", "-c", script, str(share)]
    require_namespaces(*inside, "true")
    return [*inside, binary]


class Alertmanager:
    """One process. `gossip` is its address in the cluster, or empty if it runs alone."""

    def __init__(self, name, folder, port, gossip, arguments):
        self.http, self.url, self.gossip = ("127.0.0.1", port), f"http://127.0.0.1:{port}", gossip
        command = [
            *_program(),
            f"--config.file={folder / 'alertmanager.yml'}",
            f"--storage.path={folder / name}",
            f"--web.listen-address=127.0.0.1:{port}",
            f"--cluster.listen-address={gossip}",
            *arguments,
        ]
        self.process = Process(name, command, log=folder / f"{name}.log")

    async def get(self, path):
        return (await request(self.http, "GET", path)).json()

    async def alerts(self):
        """The alerts that have not ended."""
        return await self.get("/api/v2/alerts")

    async def peers(self):
        """The addresses of the live members of its cluster, by name."""
        cluster = (await self.get("/api/v2/status"))["cluster"]
        return {peer["name"]: peer["address"] for peer in cluster.get("peers") or ()}

    async def ready(self, peers=0):
        """Wait until it answers and knows that many members, itself included."""

        async def is_ready():
            return len(await self.peers()) >= peers

        await eventually(is_ready, within=30, what=lambda: f"Alertmanager{self.process.tail()}")


@asynccontextmanager
async def alertmanagers(folder, size=1, *arguments, config=QUIET):
    """Yield a list of running Alertmanagers. Several form a cluster."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "alertmanager.yml").write_text(json.dumps(config))  # JSON is YAML
    async with AsyncExitStack() as stack:
        ports, started = stack.enter_context(Ports()), []
        for number in range(size):
            gossip = f"127.0.0.1:{ports.take()}" if size > 1 else ""
            flags = [*arguments, *(f"--cluster.peer={one.gossip}" for one in started)]
            one = Alertmanager(f"alertmanager-{number}", folder, ports.take(), gossip, flags)
            await stack.enter_async_context(one.process)
            await one.ready()
            started.append(one)
        for one in started:
            await one.ready(size if size > 1 else 0)
        yield started
