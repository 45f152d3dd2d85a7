"""The overview names a leader only on evidence."""

import pytest

from tests.support.agents import WAN
from tests.support.forwarding import SERVER
from tests.support.invented import invented

pytestmark = pytest.mark.slow


async def leader(agent, query=""):
    return (await agent.get(f"/v1/agent/overview{query}")).json["Leader"]


async def test_a_leader_names_itself_but_not_in_the_wan_pool():
    async with invented(bootstrap=True, **SERVER | WAN) as (agent, _):
        assert (await leader(agent), await leader(agent, "?wan=1")) == ("one", "")


async def test_a_failed_leader_and_a_consul_server_are_not_named():
    async with invented(bootstrap=True, **SERVER) as (server, _):
        tags = dict(server.agent.cluster.local_member().tags)
    async with invented("web") as (agent, others):
        others.join("east-1", tags=tags)
        assert await leader(agent) == "east-1"
        others.fail("east-1")
        assert await leader(agent) == ""
        others.join("consul", tags={"role": "consul", "port": "1", "dc": "dc1", "bootstrap": "1"})
        assert await leader(agent) == ""


async def test_a_token_that_may_not_read_the_leader_does_not_learn_its_name():
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    token = b'{"ID": "narrow", "Rules": "agent \\"\\" { policy = \\"read\\" }"}'
    async with invented(bootstrap=True, **SERVER, **acl) as (agent, _):
        await agent.put("/v1/acl/create?token=root", token)
        assert await leader(agent, "?token=root") == "one"
        assert await leader(agent, "?token=narrow") == ""
