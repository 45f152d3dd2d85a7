"""The overview names a machine with a copied node ID, and a second site with our datacenter's name."""

import asyncio
import shutil
from contextlib import AsyncExitStack, suppress
from uuid import UUID

import pytest

from agent.config.schema import Ports
from agent.pools.wan import JOIN_GRACE
from gossip.errors import JoinError
from gossip.events import MemberStatus
from tests.support.agents import HASTY, eventually, running
from tests.support.counted_work import calls_of
from tests.support.invented import invented

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

ID = str(UUID(int=2))
CALM = {"probe_interval": 1.0, "probe_timeout": 0.5, "gossip_interval": 0.2}
SERVER = {"server": True, "ports": Ports(http=0, serf_lan=0, serf_wan=0, server=0), "pool": CALM}


async def problem(agent, state):
    problems = (await agent.get("/v1/agent/overview")).json["Problems"]
    return next((one for one in problems if one["State"] == state), None)


async def until(agent, state, *, is_shown=True, within=20):
    async def has_changed():
        return bool(await problem(agent, state)) is is_shown

    await eventually(has_changed, within=within, every=1)
    return await problem(agent, state)


async def join(agent, seed):
    with suppress(JoinError):
        await agent.agent.join(seed.gossip)


@pytest.fixture
async def start():
    async with AsyncExitStack() as stack:
        yield lambda name, **settings: stack.enter_async_context(
            running(name, **({"pool": CALM} | settings))
        )


@pytest.mark.parametrize("pause", [1, 120])
async def test_the_original_of_a_clone_is_named_while_it_runs(start, tmp_path, pause):
    seed = await start("web-1")
    bystander = await start("web-4")
    await join(bystander, seed)
    original = {"node_id": ID, "data_dir": str(tmp_path / "2"), "pool": CALM}
    original["ports"] = Ports(http=0, serf_lan=7302)
    async with running("web-2", **original) as first:
        await join(first, seed)
        await eventually(lambda: bystander.agent.cluster.member("web-2"))
        await first.agent.leave()
    shutil.copytree(tmp_path / "2", tmp_path / "3")
    await asyncio.sleep(pause)
    clone = await start("web-3", node_id=ID, data_dir=str(tmp_path / "3"))
    await join(clone, seed)
    await asyncio.sleep(10)
    members = seed, clone, bystander
    assert [await problem(one, "refused") for one in members] == [None] * 3  # as after a rename

    async with running("web-2", **original) as refused:
        await join(refused, seed)
        for member in members:
            found = await until(member, "refused")
            assert f"web-2 at {refused.gossip} has the node ID of web-3." in found["Reason"]
            assert "delete node-id" in found["Next"]
        assert await problem(refused, "refused") is None

    for member in members:
        await until(member, "refused", is_shown=False, within=130)


async def test_a_refused_copy_is_named_until_it_joins_with_its_own_id(start):
    seed = await start("web-1", node_id=ID)
    async with running("copy", node_id=ID) as copy:
        await join(copy, seed)
        assert "the node ID of web-1" in (await until(seed, "refused"))["Summary"]
    await join(await start("copy"), seed)
    await until(seed, "refused", is_shown=False, within=2)


async def test_only_the_newest_refusals_are_kept(start):
    seed = await start("web-1", node_id=ID)
    for number in range(40):
        async with running(f"copy-{number}", node_id=ID) as copy:
            await join(copy, seed)
    assert (await until(seed, "refused"))["Summary"].startswith("32 machines")


async def test_a_second_site_is_named_after_the_time_for_a_join(start):
    ours = await start("a", bootstrap=True, **SERVER)
    theirs = await start("b", **SERVER)
    client = await start("client")
    await join(client, ours)
    await theirs.put(f"/v1/agent/join/{ours.wan_gossip}?wan=1")
    await asyncio.sleep(50)
    assert await problem(ours, "namesake") is None

    for agent in (ours, client):
        assert f"b.dc1 at {theirs.wan_gossip}" in (await until(agent, "namesake"))["Summary"]
    assert "a.dc1" in (await until(theirs, "namesake"))["Summary"]

    await join(theirs, ours)
    for agent in (ours, client, theirs):
        await until(agent, "namesake", is_shown=False)


async def test_a_server_of_another_datacenter_is_not_a_second_site(start):
    ours = await start("a", bootstrap=True, **SERVER)
    for name, datacenter in (("b", "dc2"), ("c", "dc1")):
        theirs = await start(name, datacenter=datacenter, **SERVER)
        await theirs.agent.join(ours.wan_gossip, wan=True)

    await asyncio.sleep(JOIN_GRACE + 5)

    assert [member.name for member in ours.agent.wan.namesakes()] == ["c.dc1"]


async def test_a_second_site_that_has_failed_is_not_named(start):
    ours = await start("a", bootstrap=True, **(SERVER | {"pool": CALM | HASTY}))
    async with running("b", **SERVER) as theirs:
        await theirs.agent.join(ours.wan_gossip, wan=True)

    await asyncio.sleep(JOIN_GRACE + 20)

    assert ours.agent.wan.cluster.member("b.dc1").status is MemberStatus.FAILED
    assert await problem(ours, "namesake") is None


async def test_a_member_that_has_admitted_both_names_both(start, monkeypatch):
    monkeypatch.setattr("agent.pools.names.Identities.admit", lambda *_: None)
    seed = await start("web-1")
    for name in ("web-2", "web-3"):
        await join(await start(name, node_id=ID), seed)

    found = await until(seed, "refused")

    assert "web-2 and web-3 have the same node ID" in str(found)
    assert "delete node-id" in found["Next"]


async def test_twins_are_searched_again_only_after_a_change_of_members():
    async with invented() as (agent, others):
        copies = agent.agent.lan.copies

        async def ask():
            assert copies.twins() == []

        alone = await calls_of(ask)
        others.join(*"abcdefgh")

        assert await calls_of(ask) == alone
