"""A false flag stays false between a client and a server of different releases."""

import pytest

from simulations.local.agent import DEFAULT_COMMAND, our_agent
from simulations.local.wait import eventually
from tests.support.rollouts import WITHIN

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]


@pytest.mark.parametrize("older", ["server", "client"])
async def test_recurse_false_deletes_no_prefix(older, previous_release, ports, tmp_path):
    server, client = (
        our_agent(
            role,
            ports=ports,
            folder=tmp_path / role,
            server=role == "server",
            command=previous_release if role == older else DEFAULT_COMMAND,
            fork=True,
        )
        for role in ("server", "client")
    )
    try:
        await server.restart(WITHIN)
        await client.restart(WITHIN)
        await client.join([server.gossip])
        await eventually(lambda: client.call("PUT", "/v1/kv/app/a", b"1"), within=WITHIN)

        for query in ("recurse=false", "recurse=no&recurse=0"):
            await client.call("DELETE", f"/v1/kv/app?{query}")
            assert (await client.call("GET", "/v1/kv/app/a?raw=false")).json()[0]["Key"] == "app/a"
    finally:
        await client.process.close()
        await server.process.close()
