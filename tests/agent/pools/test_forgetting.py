"""A reconnect timeout of one minute, with whole agents in virtual time: what holds, and what it costs."""

import asyncio
import base64
import json

import pytest

from agent.monitoring.incidents.grouping import Grouping
from gossip.events import MemberStatus
from gossip.swim.evidence import Tcp
from simulations.virtual import VirtualLoop
from tests.agent.incidents.fleet import Fleet
from tests.agent.incidents.plan import Plan
from tests.agent.incidents.record import Record
from tests.support.agents import agent_config, eventually
from tests.support.forwarding import join_wan, server
from tests.support.invented import invented

pytestmark = pytest.mark.slow

FORGOTTEN = 120
"""Seconds from a crash by which its member is forgotten, and that is notified."""
OLD_KEY, NEW_KEY = (base64.b64encode(bytes([byte]) * 32).decode() for byte in (1, 2))


@pytest.fixture
def play(tmp_path):
    def run(story, *, names="abc", server=None, expects_back=False, **settings):
        record = Record(Plan(1, tuple(names), (), server, expects_back=expects_back))
        loop = VirtualLoop(1, limit=3600.0)
        fleet = Fleet(loop, record, tmp_path)
        fleet.reap_timeout = 60.0
        fleet.settings |= settings

        async def main():
            await fleet.listen()
            try:
                for name in names:
                    await fleet.start(name)
                await asyncio.sleep(10)
                await story(fleet)
            finally:
                await fleet.close()

        with fleet.simulated(), asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.run(main())
        assert not record.errors

    return run


async def ask(fleet, name, target, method="GET", body=b""):
    status, text = await fleet.request(name, method, target, body)
    assert status == 200, text
    return json.loads(text or b"null")


def listed(fleet, name):
    return "".join(sorted(one.name for one in fleet.monitor(name).agent.cluster.members()))


def has_listed(fleet, name, member):
    """Whether an agent has listed a member since its start, however briefly."""
    return any(one.member == member for one in fleet.monitor(name).agent.cluster.changes())


def told(fleet):
    return [" ".join((one.kind, *one.members, one.ending or one.state)) for one in fleet.inbox]


async def serf_health(fleet, member):
    return [check["Status"] for check in await ask(fleet, "a", f"/v1/health/node/{member}")]


@pytest.mark.parametrize("key", ["reconnect_timeout", "reconnect_timeout_wan"])
def test_only_a_timeout_below_eight_hours_warns(key):
    for seconds in (60, 8 * 3600 - 1):
        (warning,) = agent_config(**{key: seconds}).warnings()
        assert warning.startswith(f"{key} is ")
        assert "only cut off for that long is reaped too" in warning
    assert agent_config(**{key: 8 * 3600}).warnings() == []


@pytest.mark.parametrize("power", [False, True])
def test_a_crash_is_reported_and_forgetting_is_no_recovery(play, power):
    async def story(fleet):
        await fleet.kill("c", power=power)
        await asyncio.sleep(45)
        assert await serf_health(fleet, "c") == ["critical"]
        assert (await ask(fleet, "a", "/v1/agent/members/c/explain"))["State"] == "failed"

        await asyncio.sleep(FORGOTTEN - 45)

        assert listed(fleet, "a") == listed(fleet, "b") == "ab"
        assert await serf_health(fleet, "c") == []
        assert told(fleet) == ["failed c open", "failed c given up"]
        assert fleet.inbox[-1].text.startswith("Closed")
        entries = (await ask(fleet, "b", "/v1/agent/history"))["Entries"]
        assert [one["Ending"] for one in entries if one["Incident"]] == ["given up"]
        explained = await ask(fleet, "b", "/v1/agent/members/c/explain")
        assert explained["State"] == "forgotten"
        assert any(change["Text"].startswith("c failed") for change in explained["Changes"])

    play(story, server="a")


def test_a_forgotten_leader_is_no_recovery(play):
    async def story(fleet):
        await fleet.kill("a")
        await asyncio.sleep(2 * FORGOTTEN)
        assert "failed a given up" in told(fleet)
        assert not [one.text for one in fleet.inbox if one.text.startswith("Resolved")]

    play(story, server="a")


@pytest.mark.parametrize("down", [80, 115, 200])
@pytest.mark.parametrize("saw_the_crash", [False, True])
def test_a_restart_does_not_bring_a_forgotten_member_back(play, down, saw_the_crash):
    async def story(fleet):
        await fleet.kill("d")
        await asyncio.sleep(20 if saw_the_crash else 0)
        await fleet.kill("a")
        await asyncio.sleep(down)
        await fleet.start("a")
        await asyncio.sleep(FORGOTTEN + 30)

        assert not has_listed(fleet, "a", "d")
        assert {listed(fleet, name) for name in "abc"} == {"abc"}
        assert await serf_health(fleet, "d") == []
        assert [line for line in told(fleet) if " d " in line] == [
            "failed d open",
            "failed d given up",
        ]

    play(story, names="abcd", server="a")


def test_an_agent_with_a_longer_timeout_keeps_the_member_to_itself(play):
    async def story(fleet):
        fleet.monitor("b").agent.cluster.set_reconnect_timeout(72 * 3600)
        await fleet.kill("c")
        await asyncio.sleep(FORGOTTEN + 60)
        await fleet.kill("a")
        await fleet.start("a")
        await asyncio.sleep(FORGOTTEN)

        assert listed(fleet, "b") == "abc"
        assert not has_listed(fleet, "a", "c")

    play(story)


@pytest.mark.parametrize("is_slow_to_settle", [False, True])
def test_a_member_that_stays_off_after_a_power_cut_is_reported_once(
    play, monkeypatch, is_slow_to_settle
):
    async def story(fleet):
        for name in "abcd":
            await fleet.kill(name, power=True)
        await asyncio.sleep(600)
        if is_slow_to_settle:
            settled_at = fleet.loop.time() + 80
            monkeypatch.setattr(Grouping, "_settles_at", lambda *_: settled_at)
        for name in "ab":
            await fleet.start(name)
        await asyncio.sleep(FORGOTTEN)
        assert told(fleet)[-1] == "failed c d given up"
        fleet.inbox.clear()

        await fleet.start("c")
        await asyncio.sleep(FORGOTTEN)

        assert not has_listed(fleet, "c", "d")
        assert told(fleet) == []

    play(story, names="abcd")


@pytest.mark.parametrize("leaves", [False, True])
def test_a_member_that_is_expected_back_is_still_reported_missing(play, leaves):
    async def story(fleet):
        await fleet.monitor("c").agent.absence.promise_return(300)
        await (fleet.stop("c", for_good=True) if leaves else fleet.kill("c"))
        await asyncio.sleep(280)
        assert told(fleet) == []
        await asyncio.sleep(60)
        assert told(fleet) == ["missing c open"]
        await asyncio.sleep(FORGOTTEN)
        assert listed(fleet, "a") == ("abc" if leaves else "ab")

    play(story, expects_back=True)


@pytest.mark.virtual_time
async def test_a_partition_promises_no_return_that_the_timeout_prevents():
    async with invented(*"abcd") as (one, others):
        one.agent.cluster.set_reconnect_timeout(600)
        await one.monitor.incidents.start()

        others.fail("c", "d", tcp=Tcp.UNREACHABLE)
        (incident,) = await eventually(one.monitor.incidents.current, within=60)

        for step in (incident.next, (await one.get("/v1/agent/overview")).json["Next"]):
            assert "The parts reap each other after 10 min" in step


def test_a_crash_during_maintenance_is_notified_when_the_hold_ends(play):
    async def story(fleet):
        await fleet.announce_maintenance("c", 300)
        await asyncio.sleep(2)
        await fleet.kill("c")
        await asyncio.sleep(280)
        assert told(fleet) == []
        await asyncio.sleep(200)
        assert told(fleet) == ["failed c open", "failed c given up"]

    play(story)


@pytest.mark.virtual_time
async def test_a_lost_datacenter_is_reported_and_forgotten():
    timings = {"probe_interval": 1, "probe_timeout": 0.5, "suspicion_mult": 2, "gossip_interval": 1}
    async with server("one", "dc1", reconnect_timeout_wan=60, pool=timings) as one:
        await one.monitor.incidents.start()
        heard = []
        one.monitor.incidents.listeners.append(heard.append)
        async with server("two", "dc2", pool=timings) as two:
            await join_wan(one, two)
        wan = one.agent.wan.cluster
        await eventually(lambda: wan.count(MemberStatus.FAILED), within=60, every=1)
        await asyncio.sleep(FORGOTTEN)

        assert wan.member("two.dc2") is None
        news = [
            (str(one.kind), one.ending)
            for one in heard
            if one.pool == "wan" and one.kind.is_incident
        ]
        assert news == [("datacenter", None), ("datacenter", "given up")]


# The limits that the manual states


async def cut_off(fleet, name):
    fleet.loop.network.partition("cable", [[name]])
    await asyncio.sleep(FORGOTTEN + 30)
    assert (listed(fleet, "a"), listed(fleet, name)) == ("ab", name)


async def repair(fleet):
    fleet.loop.network.mend("cable")
    await asyncio.sleep(FORGOTTEN)


def test_a_forgotten_member_counts_in_no_expect_and_gets_only_retained_events_by_tag(play):
    async def story(fleet):
        await cut_off(fleet, "c")
        await ask(fleet, "a", "/v1/event/fire/plain?where=app=web", "PUT", b"v2")
        await ask(fleet, "a", "/v1/event/fire/kept?where=app=web&retain", "PUT", b"v2")
        receipts = await ask(fleet, "a", "/v1/event/receipts/kept?where=app=web&expect=v2")
        assert sorted(receipts["Members"]) == ["a", "b"], receipts

        await repair(fleet)

        assert listed(fleet, "c") == "abc"
        assert await ask(fleet, "c", "/v1/event/list") == []
        retained = (await ask(fleet, "c", "/v1/event/retained"))["Events"]
        assert [one["Name"] for one in retained] == ["kept"]

    play(story, tags={"app": "web"})


def test_a_rotation_locks_a_forgotten_member_out(play):
    async def story(fleet):
        await cut_off(fleet, "c")
        for method, key in (("POST", NEW_KEY), ("PUT", NEW_KEY), ("DELETE", OLD_KEY)):
            body = json.dumps({"Key": key}).encode()
            await ask(fleet, "a", "/v1/operator/keyring?local-only=false", method, body)
        await repair(fleet)
        assert (listed(fleet, "a"), listed(fleet, "c")) == ("ab", "c")

    play(story, server="a", encrypt=OLD_KEY)


def test_without_seeds_two_sides_that_forgot_each_other_stay_apart(play):
    async def story(fleet):
        for name in "bc":
            await ask(fleet, name, f"/v1/agent/join/{fleet.loop.machines['a'].ip}", "PUT")
        await asyncio.sleep(10)
        await cut_off(fleet, "c")
        await repair(fleet)
        assert (listed(fleet, "a"), listed(fleet, "c")) == ("ab", "c")
        assert not [one.text for one in fleet.inbox if one.text.startswith("Resolved")]

    play(story, retry_join=())
