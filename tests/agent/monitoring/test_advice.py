"""What the overview advises under faults of a virtual network."""

import asyncio
import random
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config
from tests.support.agents import eventually, running

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

LAN = {"probe_interval": 1.0, "probe_timeout": 0.5, "gossip_interval": 0.2, "suspicion_mult": 4}


@pytest.fixture
async def agent():
    """The agent "one" in a pool of seven."""
    async with AsyncExitStack() as stack:
        agent = await stack.enter_async_context(running(pool=LAN))
        for name in "abcdef":
            member = await stack.enter_async_context(Cluster(Config.lan(name)))
            await member.join([agent.gossip])
        await asyncio.sleep(10)
        yield agent


def cut(is_cut, *, udp_only=True):
    network = asyncio.get_running_loop().network
    network.cut("cut", lambda a, b: is_cut({a.name, b.name}), udp_only=udp_only)
    return network


async def states(agent, seconds):
    """Return the overview's state every three seconds."""
    seen = []
    for _ in range(seconds // 3):
        await asyncio.sleep(3)
        seen.append((await agent.get("/v1/agent/overview")).json["State"])
    return seen


async def test_general_loss_is_not_blamed_on_a_firewall(agent):
    dice = random.Random(1)
    network = cut(lambda _: dice.random() < 0.2)
    await states(agent, 90)
    assert set(await states(agent, 30)) == {"loss"}
    assert "congested" in (await agent.get("/v1/agent/members/a/explain")).json["Next"]
    network.mend()
    assert (await states(agent, 45))[-1] == "well"


@pytest.mark.parametrize("ends", [{"one", "a"}, {"a"}, {"one"}])
async def test_blocked_udp_and_its_repair_are_not_loss(agent, ends):
    network = cut(ends.issubset)
    assert "loss" not in await states(agent, 45)
    assert "Let UDP" in (await agent.get("/v1/agent/overview")).json["Next"]
    network.mend()
    assert "loss" not in await states(agent, 21)


async def test_an_agent_without_network_says_that_it_is_alone(agent):
    cut({"one"}.issubset, udp_only=False)
    assert set((await states(agent, 90))[12:]) == {"isolated"}


async def test_a_member_at_the_address_of_a_failed_one_is_named(agent):
    async with running("old", pool=LAN) as old:
        await old.agent.join(agent.gossip)
        await asyncio.sleep(3)
        host, port = old.agent.cluster.local_address
    async with Cluster(Config.lan("new", bind=host, port=port)) as new:
        await new.join([agent.gossip])
        history = agent.agent.lan.history
        await eventually(lambda: history.successor_of("old") == "new", within=60)
        assert history.successor_of("new") == history.successor_of("nobody") == ""
        assert history.successor_of("old", lambda name: name != "new") == "(hidden)"
        overview = (await agent.get("/v1/agent/overview")).json
        explained = (await agent.get("/v1/agent/members/old/explain?ask")).json
        last = (await agent.get("/v1/agent/members/old/history")).json[0]
    assert "Its address now belongs to new" in overview["Reason"]
    for view in (overview, explained, last):
        assert view["Next"] == "If old was replaced, remove it: gossip force-leave old"
