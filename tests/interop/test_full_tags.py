"""An agent whose tags just fit on the previous release still starts, and its peers know it."""

from contextlib import AsyncExitStack

import pytest

from agent.version import BUILD
from simulations.cluster.cluster import all_see
from simulations.local.agent import DEFAULT_COMMAND, our_agent
from tests.support.releases import FULL_TAG
from tests.support.rollouts import WITHIN

pytestmark = pytest.mark.interop


async def test_the_previous_release_and_consul_accept_an_agent_without_a_segment(
    previous_release, start_consul, ports, tmp_path
):
    old, new = (
        our_agent(
            name,
            ports=ports,
            folder=tmp_path / name,
            server=False,
            command=command,
            arguments=[f"-tag=a={FULL_TAG}"],
            fork=True,
        )
        for name, command in (("old", previous_release), ("new", DEFAULT_COMMAND))
    )
    consul = await start_consul("consul", server=True)
    async with AsyncExitStack() as stack:
        for one in (old, new):
            stack.push_async_callback(one.process.close)
            await one.restart(WITHIN)
            await one.join([consul.gossip])
        await all_see([old, new, consul], {"old", "new", "consul"}, within=WITHIN)
        tags = {member["Name"]: member["Tags"] for member in await old.member_table()}
        agreement = (await old.call("GET", "/v1/agent/agreement")).json()

    assert ("segment" in tags["old"], "segment" in tags["new"]) == (True, False)
    assert tags["new"]["build"] == BUILD
    assert agreement["Asked"] == 2  # only the agents that it takes for gossip-agent's
