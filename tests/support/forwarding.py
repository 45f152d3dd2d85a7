"""Agents that forward to one another, for tests."""

import base64
from contextlib import asynccontextmanager
from typing import Any
lazy from collections.abc import AsyncIterator, Callable
lazy from contextlib import AbstractAsyncContextManager

import pytest

from agent.config.schema import Ports
from agent.http.access import OPEN
from agent.http.endpoint import Call, Forwards, Methods, Route
from agent.http.routing import Router
from agent.local.anti_entropy.schedule import Syncer
from agent.pools.servers import Server
from tests.support.agents import TestAgent, eventually, running

__all__ = [
    "KEY",
    "NEW_KEY",
    "SERVER",
    "encrypted",
    "join",
    "join_wan",
    "know",
    "no_sync",
    "serve",
    "server",
    "servers_at",
    "stats",
    "two_datacenters",
]

KEY, NEW_KEY = b"k" * 32, b"n" * 16
SERVER: dict[str, Any] = {"server": True, "ports": Ports(http=0, serf_lan=0, serf_wan=0, server=0)}


def encrypted(key: bytes | None) -> dict[str, Any]:
    """The settings of an agent with this gossip key."""
    return {"encrypt": base64.b64encode(key).decode()} if key else {}


def server(
    name: str, dc: str, key: bytes | None = None, **settings: Any
) -> AbstractAsyncContextManager[TestAgent]:
    """Run a server that accepts forwarded requests."""
    return running(name, datacenter=dc, **SERVER, **encrypted(key), **settings)


@pytest.fixture
def no_sync(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable anti-entropy, so that only the test writes to the catalog."""

    async def do_nothing(_self: Syncer) -> None:
        pass

    monkeypatch.setattr(Syncer, "run", do_nothing)


async def join(agent: TestAgent, other: TestAgent) -> None:
    """Join a server and wait until the agent knows it."""
    await agent.agent.join(other.gossip)
    await eventually(lambda: len(agent.agent.servers.of(agent.agent.config.datacenter)))


async def join_wan(agent: TestAgent, other: TestAgent) -> None:
    """Join another server's WAN pool and wait until both know each other."""
    await agent.agent.join(other.wan_gossip, wan=True)
    for one, two in ((agent, other), (other, agent)):
        await eventually(lambda one=one, two=two: one.agent.servers.of(two.agent.config.datacenter))


@asynccontextmanager
async def two_datacenters(
    key: bytes | None = None, **client: Any
) -> AsyncIterator[tuple[TestAgent, TestAgent, TestAgent, TestAgent]]:
    """A client and a server of dc1, a server and a client of dc2."""
    async with (
        server("one", "dc1", key) as one,
        server("two", "dc2", key) as two,
        running("web-1", datacenter="dc1", **encrypted(key), **client) as web1,
        running("web-2", datacenter="dc2", **encrypted(key)) as web2,
    ):
        await join_wan(two, one)
        await join(web1, one)
        await join(web2, two)
        yield web1, one, two, web2


def serve(
    handler: Callable[[Call], Any], *agents: TestAgent, methods: Methods = Methods.READ
) -> None:
    """Give agents one endpoint, /x, that only servers serve."""
    route = Route("/x", methods, handler, OPEN, True, Forwards.SERVER, 1024)
    for agent in agents:
        agent.http.dispatcher.router = Router([route])
        if agent.forward is not None:
            agent.listener.dispatcher.router = Router([route])


def know(agent: TestAgent, *servers: Server) -> None:
    """Make an agent use these servers for every datacenter."""
    agent.agent.servers.of = lambda _dc: list(servers)  # type: ignore[method-assign, assignment]


def stats(agent: TestAgent) -> dict[str, int]:
    """Return the counters of the forwarder and the listener."""
    return dict(agent.agent.forwarder.stats)


def servers_at(*ports: int, dc: str = "dc1") -> list[Server]:
    """Servers on these ports of loopback."""
    return [
        Server(f"at-{port}", dc, ("127.0.0.1", port), ours=True, bootstrap=False) for port in ports
    ]
