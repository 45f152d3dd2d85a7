"""Our ``keyring`` command at Consul and at the previous release, if they block their member lists."""

import sys

import pytest

from simulations.local.agent import our_agent
from simulations.local.wait import eventually
from simulations.peers import ConsulAgent
from tests.interop.test_consul_keyring import NEW, OLD, run
from tests.support.agents import running

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]

WITHIN = 60
BLOCK = '-hcl=http_config { block_endpoints = ["/v1/agent/members"] }'


@pytest.fixture(params=["Consul", "the previous release"])
def server(request, ports, tmp_path):
    settings = {"ports": ports, "folder": tmp_path / "server"}
    if request.param == "Consul":
        request.getfixturevalue("genuine_consul")
        return ConsulAgent("server", encrypt=OLD, arguments=[BLOCK], **settings)
    command = request.getfixturevalue("previous_release")
    flags = [BLOCK, f"-encrypt={OLD}"]
    return our_agent("server", server=True, command=command, arguments=flags, **settings)


async def test_the_keys_change_unless_a_member_is_down(server):
    async def keyring(step):
        code, _, err = await run([sys.executable, "-m", "agent", "keyring"], server.url, step)
        return code, err

    async def own(part):
        return (await server.call("GET", "/v1/agent/self")).json()[part]

    async def has_failed(count):
        return (await own("Stats"))["serf_lan"]["failed"] == str(count)

    async def listed():
        return (await server.call("GET", "/v1/operator/keyring")).json()

    await server.start()
    try:
        await eventually(listed, within=WITHIN)
        async with running("client", encrypt=OLD) as client:
            await client.agent.join("{}:{}".format(*server.gossip))
        await eventually(lambda: has_failed(1), within=WITHIN)
        assert await keyring(f"-install={NEW}") == (0, "")

        code, err = await keyring(f"-use={NEW}")

        assert (code, "could be locked out" in err) == (1, True), err
        await server.force_leave("client")
        await eventually(lambda: has_failed(0), within=WITHIN)
        assert await keyring(f"-use={NEW}") == (0, "")
        assert await keyring(f"-remove={OLD}") == (0, "")
        assert [list(pool["Keys"]) for pool in await listed()] == [[NEW], [NEW]]
    finally:
        await server.process.close()
