"""What the chat, Prometheus and another datacenter hear of planned work."""

import asyncio

import pytest

from agent.config.blocks import Ports
from tests.agent.incidents.fleet import EXPECT_BACK
from tests.agent.monitoring.incidents.test_quick_returns import messages, stop_server

pytestmark = pytest.mark.slow

HOLD = 150
SERVER = {"server": True, "leave_on_terminate": False, "ports": Ports(serf_wan=8302)}


async def missing_members(pool):
    gauges = (await pool.get("c", "metrics"))["Gauges"]
    missing = [one for one in gauges if one["Name"] == "gossip.missing_members"]
    return {one["Labels"]["member"]: one["Value"] for one in missing}


@pytest.mark.parametrize("returns", [True, False])
def test_the_gauge_counts_a_hanging_reboot_and_no_retired_member(play, returns):
    async def story(pool, fleet):
        await fleet.stop("a")
        await fleet.stop("b", for_good=True)
        assert await missing_members(pool) == {"": 0}
        await asyncio.sleep(EXPECT_BACK + 5)
        assert await missing_members(pool) == {"a": 1, "": 0}

        await (fleet.start("a") if returns else fleet.force_leave("a", at="c", prune=False))
        await asyncio.sleep(5)
        assert await missing_members(pool) == {"": 0}

    play(story)


def test_the_gauge_waits_for_the_end_of_a_hold(play):
    async def story(pool, fleet):
        await fleet.announce_maintenance("a", HOLD)
        await fleet.stop("a")
        await asyncio.sleep(HOLD - 20)
        assert await missing_members(pool) == {"": 0}

        await asyncio.sleep(40)
        assert await missing_members(pool) == {"a": 1, "": 0}

    play(story)


def test_a_hold_reaches_an_agent_that_missed_its_first_gossip(play):
    async def story(_pool, fleet):
        fleet.loop.network.partition("deaf", [["c"]])
        await fleet.announce_maintenance("a", HOLD)
        await asyncio.sleep(1)
        first = fleet.monitor("b").agent.cluster.member("a").tags["ghold"]
        fleet.loop.network.mend("deaf")
        await asyncio.sleep(0.5)
        # A silent chat alone proves nothing: c may still learn of the hold from b.
        assert fleet.monitor("c").agent.cluster.member("a").tags["ghold"] != first
        await fleet.kill("a", power=True)
        await asyncio.sleep(60)

        assert messages(fleet) == []

    play(story)


@pytest.mark.parametrize("leaves", [False, True])
def test_the_only_server_reboots_silently_during_its_hold(play, leaves):
    async def story(_pool, fleet):
        await fleet.announce_maintenance("a", HOLD)
        await (fleet.stop("a") if leaves else stop_server(fleet))
        await asyncio.sleep(50)
        assert [one.kind for one in fleet.monitor("b").open_incidents()] == ["leaderless"]
        await fleet.start("a")
        await fleet.end_maintenance("a")
        await asyncio.sleep(HOLD)

        assert messages(fleet) == []

    play(story, server="a")


@pytest.mark.parametrize("restarted", ["", "bc"])
def test_the_lack_of_a_leader_is_told_when_the_hold_ends(play, restarted):
    async def story(_pool, fleet):
        await fleet.announce_maintenance("a", HOLD)
        ends_at = fleet.now + HOLD
        await stop_server(fleet)
        for name in restarted:
            await asyncio.sleep(20)
            await fleet.stop(name)
            await fleet.start(name)
        await asyncio.sleep(ends_at - 2 - fleet.now)
        assert messages(fleet) == []

        await asyncio.sleep(30)
        assert ("leaderless", "open") in messages(fleet)
        await fleet.start("a")
        await asyncio.sleep(30)
        assert ("leaderless", "resolved") in messages(fleet)

    play(story, server="a")


@pytest.mark.parametrize("why", ["no server is listed", "another server has no hold"])
def test_the_lack_of_a_leader_is_told_during_a_hold(play, why):
    async def story(_pool, fleet):
        if why == "another server has no hold":
            await restart_with(fleet, "c", server=True)
        await fleet.announce_maintenance("a", HOLD)
        await stop_server(fleet)
        await asyncio.sleep(20)
        if why == "no server is listed":
            await fleet.force_leave("a", at="b", prune=True)
        await asyncio.sleep(30)

        assert messages(fleet) == [("leaderless", "open")]

    play(story, server="a")


async def restart_with(fleet, name, **settings):
    await fleet.stop(name)
    fleet.own_settings[name] |= settings
    await fleet.start(name)
    await asyncio.sleep(5)


def two_sites(fleet):
    """The server a is all of west. In dc1, b is the server and c a client."""
    a, b = (fleet.loop.machines[name].ip for name in "ab")
    server = SERVER | {"bootstrap": True, "retry_join": ()}
    fleet.has_full_servers = True
    fleet.own_settings["a"] = server | {"datacenter": "west"}
    fleet.own_settings["b"] = server | {"retry_join_wan": (a,)}
    fleet.own_settings["c"] = {"retry_join": (b,)}
    fleet.settings["bind_addr"] = "0.0.0.0"  # aiohttp would bind a real socket to any other
    for name in fleet.record.plan.names:
        fleet.own_settings[name]["advertise_addr"] = fleet.loop.machines[name].ip


@pytest.mark.parametrize(("hold", "is_announced"), [(0, True), (HOLD, True), (HOLD, False)])
def test_the_other_site_expects_the_server_until_it_is_late(play, hold, is_announced):
    async def story(pool, fleet):
        if hold:
            await fleet.announce_maintenance("a", hold)
            await asyncio.sleep(3)
        await stop_server(fleet, is_planned=is_announced)
        await asyncio.sleep((hold or EXPECT_BACK) - 10)
        for name in "bc":
            seen = await pool.get(name, "overview")
            assert seen["Headline"].startswith(
                "Datacenter west is down: a.west is expected back by"
            )
            assert (seen["State"], seen["More"]) == ("datacenter", 0)
            assert seen["Datacenters"][0]["State"] == "lost"
        assert messages(fleet) == []

        await asyncio.sleep(80)
        for name in "bc":
            assert (await pool.get(name, "overview"))["Headline"] == "Datacenter west is lost"
        assert messages(fleet) == [("datacenter", "open")]

    play(story, prepare=two_sites)


def test_the_other_site_expects_the_server_before_the_verdict(play):
    async def story(pool, fleet):
        await stop_server(fleet)
        assert fleet.monitor("b").agent.wan.cluster.state_of("a.west") != "failed"

        assert (await pool.get("b", "overview"))["Datacenters"][0]["Expected"] == "a.west"

    play(story, prepare=two_sites)


def test_a_lost_site_counts_from_its_first_silence_and_has_missed_events(play):
    async def story(_pool, fleet):
        await fleet.kill("a", power=True)
        await asyncio.sleep(90)
        monitor = fleet.monitor("b")
        suspected = monitor.agent.wan.history.of("a.west")[1]
        (lost,) = monitor.open_incidents()
        assert suspected.after == "suspect"
        assert lost.start == pytest.approx(monitor.incidents.wall_time(suspected.at), abs=0.01)

        await fleet.start("a")
        await asyncio.sleep(90)
        assert "is back after at least" in fleet.inbox[-1].text
        assert "It has missed the events" in fleet.inbox[-1].text

    play(story, prepare=two_sites)


@pytest.mark.parametrize("for_good", [False, True])
def test_a_server_that_leaves_is_expected_unless_it_is_retired(play, for_good):
    async def story(pool, fleet):
        await restart_with(fleet, "a", leave_on_terminate=True)
        await fleet.announce_maintenance("a", HOLD)
        await asyncio.sleep(10)
        await fleet.stop("a", for_good=for_good)
        for _ in range(2):
            seen = await pool.get("c", "overview")
            assert ("a.west is expected back" in str(seen["Problems"])) != for_good
            await restart_with(fleet, "b")

    play(story, prepare=two_sites)


def with_second_server(fleet):
    two_sites(fleet)
    seeds = dict.fromkeys(("retry_join", "retry_join_wan"), (fleet.loop.machines["a"].ip,))
    fleet.own_settings["d"] |= SERVER | seeds | {"datacenter": "west"}


def test_a_hold_explains_no_crash_of_another_server(play):
    async def story(pool, fleet):
        await fleet.announce_maintenance("a", HOLD)
        await stop_server(fleet)
        await fleet.kill("d")
        await asyncio.sleep(100)

        seen = await pool.get("c", "overview")
        assert seen["Headline"] == "Datacenter west is lost"
        assert "a.west is expected back" in seen["Reason"]

    play(story, names="abcd", prepare=with_second_server)


def test_a_late_server_of_another_site_is_stored_as_an_unplanned_failure(play):
    async def story(_pool, fleet):
        await fleet.stop("d")
        await asyncio.sleep(EXPECT_BACK + 80)
        assert [one.kind for one in fleet.monitor("b").open_incidents()] == ["failed"]
        path = fleet.monitor("b").agent.config.history_path
        await fleet.stop("b")

        assert '"member":"d.west"' in path.read_text()
        assert "planned" not in path.read_text()

    play(story, names="abcd", prepare=with_second_server)
