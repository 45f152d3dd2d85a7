"""A dead node does not pass while the store takes no writes, and blocking queries hear of it."""

import asyncio
from contextlib import asynccontextmanager, contextmanager
from unittest.mock import AsyncMock, patch

import pytest

from agent.config.schema import Ports
from agent.model.entries import DiskError, Status
from gossip.events import MemberStatus
from tests.agent.leadership.test_returns import SHOP, passes
from tests.support.agents import HASTY, eventually, running
from tests.support.forwarding import join, server

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

PASSING = "/v1/health/service/shop?passing"
FULL = DiskError("the disk is full")


@asynccontextmanager
async def datacenter():
    async with server("one", "dc1", bootstrap=True, pool=HASTY) as one, running("two") as two:
        await join(two, one)
        await two.put("/v1/agent/service/register", SHOP)
        await eventually(lambda: one.store.catalog.check("two", "service:shop"))
        await asyncio.sleep(5)  # until the first syncs are over
        yield one, two


@contextmanager
def full_disk(agent):
    async def commit(batch):
        for pending in batch:
            pending.settle(FULL)

    probe = AsyncMock(side_effect=FULL)
    with (
        patch.multiple(agent.store.engine, commit=commit, probe=probe),
        patch.object(agent.store.disk, "_probe", probe),
    ):
        yield


async def after(agent, target, answer, wait="9s"):
    """Block on the index of an answer."""
    mark = "&" if "?" in target else "?"
    return await agent.get(f"{target}{mark}index={answer.index}&wait={wait}")


@pytest.mark.parametrize(
    ("target", "says"),
    [
        (PASSING, None),
        ("/v1/health/service/shop", "critical"),
        ("/v1/health/node/two", "critical"),
        ("/v1/health/state/critical", "critical"),
        ("/v1/health/state/any", "critical"),
        ("/v1/health/state/passing", None),
    ],
)
async def test_a_query_wakes_when_the_node_dies_and_when_it_returns(target, says):
    def serf_health(answer):
        checks = [check for row in answer.json for check in row.get("Checks", [row])]
        found = {(one["Node"], one["CheckID"]): one["Status"] for one in checks}
        return found.get(("two", "serfHealth"))

    async with datacenter() as (one, two):
        alive = await one.get(target)
        ports = Ports(http=0, serf_lan=two.agent.cluster.local_address[1])
        with full_disk(one):
            waiting = asyncio.create_task(after(one, target, alive))
            await two.agent.stop()
            dead = await waiting
            assert serf_health(dead) == says
            assert dead.index > alive.index

            waiting = asyncio.create_task(after(one, target, dead))
            await asyncio.sleep(3)
            assert not waiting.done()
            async with running("two", ports=ports) as again:
                await again.put("/v1/agent/service/register", SHOP)
                await join(again, one)
                back = await asyncio.wait_for(waiting, 1)
            assert back.body == alive.body
            assert back.index > dead.index


async def test_the_node_stays_out_and_no_change_is_missed_when_the_disk_works_again():
    async with datacenter() as (one, two):
        alive = await one.get(PASSING)
        with full_disk(one):
            await two.agent.stop()
            seen = await after(one, PASSING, alive)
        while passes(one.store, "two"):
            assert (await one.get(PASSING)).json == []
            await asyncio.sleep(0.1)
        assert (await one.get(PASSING)).index >= seen.index
        seen = await one.get(PASSING)

        await one.put("/v1/agent/service/register", SHOP)

        changed = await after(one, PASSING, seen)
        assert [row["Node"]["Node"] for row in changed.json] == ["one"]
        assert changed.index > seen.index
        for number in range(5):
            await one.put("/v1/kv/other", b"%d" % number)
        await one.put("/v1/agent/check/fail/service:shop")
        assert (await after(one, PASSING, changed)).index == one.store.index


async def test_a_node_that_has_left_stays_out_after_it_is_pruned():
    async with datacenter() as (one, two):
        alive = await one.get(PASSING)
        with full_disk(one):
            await two.agent.leave()
            await two.agent.stop()
            assert (await after(one, PASSING, alive)).json == []
            await one.agent.force_leave("two", prune=True)
            await eventually(lambda: one.agent.cluster.member("two") is None)
            await asyncio.sleep(3)
            assert (await one.get(PASSING)).json == []


async def test_a_disk_that_hangs_counts_too():
    async with datacenter() as (one, two):
        alive, works, commit = await one.get(PASSING), asyncio.Event(), one.store.engine.commit

        async def hang(batch):
            await works.wait()
            await commit(batch)

        with patch.object(one.store.engine, "commit", hang):
            await two.agent.stop()
            answer = await after(one, PASSING, alive)
            works.set()
        assert answer.json == []


async def test_a_store_that_works_gives_its_own_index():
    async with datacenter() as (one, two):
        alive = await one.get(PASSING)
        await two.agent.stop()
        dead = await after(one, PASSING, alive)
        await asyncio.sleep(3)
        check = one.store.catalog.check("two", "serfHealth")
        assert check.status is Status.CRITICAL
        assert dead.index == (await one.get(PASSING)).index == check.modify_index


async def test_a_server_that_does_not_lead_overlays_only_while_the_store_refuses_writes():
    async with datacenter() as (one, two):
        with (
            patch.object(one.store.engine, "term", 0),
            patch.object(one.store, "write", AsyncMock()),  # its leader sees no failure
        ):
            await two.agent.stop()
            await eventually(lambda: one.agent.cluster.member("two").status is MemberStatus.FAILED)
            await asyncio.sleep(5)
            alive = await one.get(PASSING)
            assert alive.json
            with full_disk(one):
                dead = await after(one, PASSING, alive)
                assert dead.json == []
            assert (await after(one, PASSING, dead)).json == alive.json
