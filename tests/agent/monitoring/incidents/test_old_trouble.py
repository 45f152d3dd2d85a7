"""Members that stay failed hide no new fault, and a real minority still reports only its cut."""

import asyncio

import pytest

from tests.agent.incidents.fleet import EXPECT_BACK
from tests.agent.incidents.record import DAY
from tests.agent.monitoring.incidents.test_planned_outages import two_sites

pytestmark = pytest.mark.slow


def sites(fleet):
    """The server a is all of west. In dc1, b is the server and the rest are clients."""
    two_sites(fleet)
    fleet.reap_timeout = 3 * DAY
    fleet.settings["report_checks"] = 0
    seeds = tuple(fleet.loop.machines[name].ip for name in "bc")
    for name in fleet.record.plan.names[2:]:
        fleet.own_settings[name]["retry_join"] = seeds


async def alarms(fleet, seconds):
    """Wait, and return the kind and the members of each new alarm."""
    await asyncio.sleep(seconds)
    inbox, fleet.inbox = fleet.inbox, []
    return sorted(" ".join((one.kind, *one.members)) for one in inbox if one.is_open)


async def switch_off_for_a_day(fleet, names):
    for name in names:
        await fleet.kill(name, power=True)
    await asyncio.sleep(150)
    await fleet.pass_days(1)
    return await alarms(fleet, 0)


def test_alarms_come_a_day_after_most_machines_were_switched_off(play):
    async def story(_pool, fleet):
        assert "partition b c d e" in await switch_off_for_a_day(fleet, "vwxyz")

        await fleet.stop("e")
        assert await alarms(fleet, EXPECT_BACK + 20) == ["missing e"]
        await fleet.kill("a", power=True)
        assert await alarms(fleet, 90) == ["datacenter a.west"]
        await fleet.kill("b", power=True)
        assert await alarms(fleet, 60) == ["failed b", "leaderless"]

    play(story, names="abcdevwxyz", prepare=sites, limit=2 * DAY)


def test_an_old_cut_does_not_explain_why_a_live_server_stops_leading(play):
    async def story(_pool, fleet):
        assert "partition b c" in await switch_off_for_a_day(fleet, "xyz")

        fleet.monitor("b").agent.lacks_leader = lambda: True
        assert await alarms(fleet, 60) == ["leaderless"]

    play(story, names="abcxyz", prepare=sites, limit=2 * DAY)


def test_a_server_whose_only_client_is_long_gone_reports_a_lost_datacenter(play):
    async def story(_pool, fleet):
        assert await switch_off_for_a_day(fleet, "c") == ["failed c"]

        await fleet.kill("a", power=True)
        assert await alarms(fleet, 90) == ["datacenter a.west"]

    play(story, prepare=sites, limit=2 * DAY)


@pytest.mark.parametrize(("side", "long_gone"), [("bd", ""), ("de", ""), ("b", "tuvwxyz")])
def test_a_real_minority_reports_nothing_that_it_cannot_see(play, side, long_gone):
    """It has lost either west or the leader, and g returns on the far side."""

    async def story(_pool, fleet):
        if long_gone:
            await switch_off_for_a_day(fleet, long_gone)
        await fleet.stop("g")
        await asyncio.sleep(EXPECT_BACK - 25)
        far = set("abcdefg") - set(side)

        def crosses(one, other):
            ends = {one.name, other.name}
            return bool(ends & far and ends & set(side))

        fleet.loop.network.cut("switch", crosses)
        await fleet.start("g")
        await asyncio.sleep(100 if long_gone else 660)

        assert {one.kind for one in fleet.inbox if one.sender in side} == {"partition"}

    play(story, names="abcdefg" + long_gone, prepare=sites, limit=2 * DAY)


def test_the_overview_names_a_new_failure_beside_an_old_partition(play):
    async def story(pool, fleet):
        async def problems():
            found = (await pool.get("c", "overview"))["Problems"]
            return {one["State"]: one["Summary"] for one in found}

        await switch_off_for_a_day(fleet, "yz")
        assert "failed" not in await problems()

        await fleet.kill("e", power=True)
        await asyncio.sleep(30)
        seen = await problems()
        assert list(seen)[:2] == ["partition", "failed"]
        assert seen["failed"] == "1 of 6 members has failed: e."

    play(story, names="abcdeyz", prepare=sites, limit=2 * DAY)


def test_the_overview_of_a_minority_calls_no_member_of_the_far_side_failed(play):
    """Two members need over a minute to declare that many failed."""

    async def story(pool, fleet):
        fleet.loop.network.partition("switch", [["c", "d"]])
        for _ in range(20):
            await asyncio.sleep(10)
            states = {one["State"] for one in (await pool.get("c", "overview"))["Problems"]}
            assert not {"partition", "failed"} <= states
        assert "partition" in states

    play(story, names="abcdefghijklmnopqr", prepare=sites)
