"""Pools of one server and one client, as processes, that genuine clients talk to."""

import base64
import json
import sys
from dataclasses import dataclass
from typing import Any
lazy import contextlib
lazy from pathlib import Path

from simulations.local.agent import ALIVE, LocalAgent
from simulations.local.wait import eventually
lazy from simulations.local.ports import Ports

__all__ = [
    "ID",
    "KEY",
    "MASTER",
    "RULES",
    "SETTINGS",
    "WEB",
    "Pool",
    "complete",
    "ours",
    "settings",
]

ID = "3d9a3f0a-5b6c-4f7e-9b3e-0123456789a{}"
KEY = base64.b64encode(b"a" * 32).decode()
MASTER = "5c0ffee0-0000-4000-8000-000000000001"
RULES = 'key "app/" { policy = "write" }'
SETTINGS = {
    "encrypt": KEY,
    "gossip_lan": {
        "gossip_interval": "20ms",
        "probe_interval": "300ms",
        "probe_timeout": "200ms",
    },
}
"""Timing for all agents, ours or genuine: failures are detected within a few seconds."""
WEB = {
    "name": "web",
    "port": 80,
    "tags": ["blue", "v1"],
    "check": {"ttl": "1h", "status": "passing"},
}
"""The service in the server's configuration."""


@dataclass(slots=True)
class Pool:
    """A server ``one`` and its client ``two``. More clients can be added."""

    server: LocalAgent
    client: LocalAgent
    folder: Path
    ports: Ports
    stack: contextlib.AsyncExitStack

    @property
    def address(self) -> str:
        """The server's HTTP address."""
        return "{}:{}".format(*self.server.http)

    async def join(self, name: str) -> LocalAgent:
        """Start another client and join it to the pool."""
        agent = ours(name, self.folder, self.ports)
        self.stack.push_async_callback(agent.process.close)
        await agent.start()
        await agent.ready()
        await agent.join([self.server.gossip])
        await self.until(name, ALIVE)
        return agent

    async def until(self, name: str, status: int | None) -> None:
        """Wait until the server shows a member with this status or, for None, has forgotten it."""

        async def there() -> bool:
            return (await self.server.members()).get(name) == status

        await eventually(there, within=20, what=f"{name} has status {status} at the server")


def ours(name: str, folder: Path, ports: Ports, *arguments: str, fork: bool = True) -> LocalAgent:
    """Describe an agent. A fork saves a second of imports, but hides faults in loading modules."""
    return LocalAgent(
        name,
        [sys.executable, "-m", "agent"],
        http_port=ports.take(),
        gossip_port=ports.take(),
        wan_port=ports.take() if "-server" in arguments else None,
        folder=folder / name,
        arguments=[f"-config-file={settings(folder, 'shared', SETTINGS)}", *arguments],
        fork=fork,
    )


def settings(folder: Path, name: str, values: Any) -> Path:
    path = folder / f"{name}.json"
    path.write_text(json.dumps(values))
    return path


async def complete(pool: Pool) -> Pool:
    """Start the client, and wait until the catalog has all of the pool."""
    await pool.client.start()
    await pool.client.ready()
    await pool.client.join([pool.server.gossip])
    await pool.until("two", ALIVE)

    async def catalogued() -> bool:
        nodes = (await pool.server.call("GET", "/v1/catalog/nodes")).json()
        web = (await pool.server.call("GET", "/v1/health/service/web")).json()
        # Both register their addresses shortly after they appear in the catalog.
        return len(nodes) == 2 and all(node["TaggedAddresses"] for node in nodes) and bool(web)

    await eventually(catalogued, within=30, what="both nodes and web in the catalog")
    return pool
