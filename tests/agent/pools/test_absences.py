"""What a pool learns about members that are expected back or in maintenance."""

import asyncio
import time
from math import inf

import pytest

from agent.pools.absences import HOLD_TAG
from tests.agent.monitoring.test_outages import STEADY, says
from tests.support.agents import eventually, running
from tests.support.forwarding import join_wan, server

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]
MAINT = "/v1/agent/maintenance?enable="
QUIET = STEADY | {"gossip_interval": 0.2}


def member(name, folder):
    return running(name, pool=QUIET, data_dir=str(folder / name))


async def expected_at(pool, name):
    return await eventually(lambda: pool.absences.expected().get(name), within=30)


async def holds(observer, end):
    held_until = observer.agent.lan.absences.held_until
    await eventually(lambda: held_until("web") == pytest.approx(end, abs=2), within=10)


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize("leaves", [False, True])
async def test_an_absence_outlasts_its_observer_until_force_leave(tmp_path, leaves, prune):
    async with member("one", tmp_path) as one:
        async with member("web", tmp_path) as web:
            await web.agent.join(one.gossip)
            await web.agent.absence.promise_return(30)
            if leaves:
                await web.agent.leave()
        first = await expected_at(one.agent.lan, "web")
        view = await says(one, "web is expected back by")
        assert (view["State"], view["More"]) == ("expected", 0)

    async with member("one", tmp_path) as one, member("new", tmp_path) as new:
        await new.agent.join(one.gossip)
        for observer in (one, new):
            again = await expected_at(observer.agent.lan, "web")
            assert (again.key, again.due_at) == (first.key, pytest.approx(first.due_at, abs=2))
        await asyncio.sleep(35)
        assert (await says(new, "web is missing"))["State"] == "missing"
        assert not one.agent.lan.absences.is_removed("web")

        assert await new.agent.force_leave("web", prune=prune)
        for observer in (one, new):
            await says(observer, "All 2 members are alive")
            assert observer.agent.lan.absences.is_removed("web")


async def test_a_promise_ends_with_the_return(tmp_path):
    async with member("one", tmp_path) as one:
        async with member("web", tmp_path) as web:
            await web.agent.join(one.gossip)
            await web.agent.absence.promise_return(600)
            await web.agent.leave()
        await expected_at(one.agent.lan, "web")
        async with member("web", tmp_path) as web:
            await web.agent.join(one.gossip)
            await says(one, "All 2 members are alive")
            await web.agent.leave()
        await says(one, "one is the only member")


async def test_a_server_is_expected_in_the_wan_pool():
    async with server("one", "dc1", dev=True, pool=QUIET) as one:
        async with server("far", "dc2", dev=True, pool=QUIET) as far:
            await join_wan(far, one)
            await far.agent.absence.promise_return(600)
            await far.agent.leave()  # resigning publishes all tags anew
        await expected_at(one.agent.wan, "far.dc2")


async def test_a_hold_survives_restarts_of_both_sides_until_it_is_disabled(tmp_path):
    async with member("one", tmp_path) as one:
        async with member("web", tmp_path) as web:
            await web.agent.join(one.gossip)
            end = time.monotonic() + 7200
            assert (await web.put(f"{MAINT}true&for=2h")).json == {"HeldFor": "2h0m0s"}
            await holds(web, end)
            await holds(one, end)
        await says(one, "failed")
    async with member("one", tmp_path) as one:
        await holds(one, end)
        async with member("web", tmp_path) as web:
            await web.agent.join(one.gossip)
            await holds(web, end)
            await web.put(f"{MAINT}false")
            await holds(one, -inf)
            await web.put(f"{MAINT}true")
    async with member("web", tmp_path) as web:
        await holds(web, -inf)


async def test_a_hold_counts_down_and_ends(tmp_path):
    async with member("web", tmp_path) as web:
        await web.put(f"{MAINT}true&for=90s")
        await asyncio.sleep(70)
        assert web.agent.absence.tags[HOLD_TAG].startswith(("30.", "31."))
        await asyncio.sleep(21)
        await holds(web, -inf)


@pytest.mark.parametrize("skew", [-900, 900])
async def test_a_wrong_clock_does_not_move_the_end_of_a_hold(tmp_path, skew):
    async with member("one", tmp_path) as one, member("web", tmp_path) as web:
        await web.agent.join(one.gossip)
        end = time.monotonic() + 300
        hold = {HOLD_TAG: f"300.{int(time.time()) + 300 + skew}"}
        await web.agent.cluster.set_tags({**web.agent.cluster.local_member().tags, **hold})
        await holds(one, end)
        await web.agent.leave()
        await asyncio.sleep(20)
        await holds(one, end)


async def test_an_invalid_hold_changes_nothing(tmp_path):
    async with member("web", tmp_path) as web:
        for query in ("true&for=", "true&for=2", "true&for=-1h", "true&for=24h", "false&for=1h"):
            assert (await web.put(MAINT + query)).status == 400
        assert (await web.get("/v1/agent/checks")).json == {}
