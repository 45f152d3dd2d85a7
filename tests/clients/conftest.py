"""Pools for genuine clients to talk to: one of our agents, one of genuine Consul agents."""

import contextlib
lazy from collections.abc import AsyncIterator

import pytest_asyncio
lazy import pytest

from simulations.local.ports import Ports
from simulations.local.wait import eventually
from simulations.peers import ConsulAgent
from tests.support.clients import ID, MASTER, SETTINGS, WEB, Pool, complete, ours, settings
from tests.support.peers import elected
from tests.support.prerequisites import require
lazy from simulations.cluster import LocalAgent


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def pool(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Pool]:
    """Our server and our client, as processes."""
    folder = tmp_path_factory.mktemp("ours")
    async with contextlib.AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        web = settings(folder, "web", {"service": WEB})
        server = ours(
            "one",
            folder,
            ports,
            "-server",
            "-bootstrap",
            f"-server-port={ports.take()}",
            f"-node-id={ID.format(1)}",
            f"-config-file={web}",
            "-log-level=debug",
        )
        client = ours("two", folder, ports, f"-node-id={ID.format(2)}")
        for agent in (server, client):
            stack.push_async_callback(agent.process.close)
        await server.start()
        await server.ready()
        yield await complete(Pool(server, client, folder, ports, stack))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def genuine(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Pool]:
    """The same pool of genuine agents with the same settings."""
    require("consul")
    folder = tmp_path_factory.mktemp("genuine")
    async with contextlib.AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        shared = f"-config-file={settings(folder, 'shared', SETTINGS)}"
        web = f"-config-file={settings(folder, 'web', {'service': WEB})}"
        server, client = (
            ConsulAgent(
                name, ports=ports, folder=folder / name, server=name == "one", arguments=more
            )
            for name, more in (
                ("one", [shared, web, f"-node-id={ID.format(1)}"]),
                ("two", [shared, f"-node-id={ID.format(2)}"]),
            )
        )
        stack.push_async_callback(client.process.close)
        await stack.enter_async_context(server)
        await elected(server)
        yield await complete(Pool(server, client, folder, ports, stack))


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def acl_server(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[LocalAgent]:
    """A single server that denies by default. A client agent would need TLS to forward tokens."""
    folder = tmp_path_factory.mktemp("acl")
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": MASTER}
    config = f"-config-file={settings(folder, 'acl', acl)}"
    with Ports() as ports:
        role = "-server", "-bootstrap", f"-server-port={ports.take()}"
        server = ours("one", folder, ports, *role, config)

        async def registered() -> bool:
            return bool((await server.call("GET", f"/v1/health/node/one?token={MASTER}")).json())

        async with server.process:
            await eventually(registered, within=30, what=server.process.tail)
            yield server
