"""The history of an agent in virtual time: which changes become which entries, and who sees them."""

import asyncio
import json
import time
from contextlib import asynccontextmanager
from datetime import datetime
from unittest.mock import patch

import pytest

from agent.monitoring.incidents import grouping, ledger, tracker
from gossip.swim.evidence import State, Tcp
from simulations.virtual.machine import VirtualMachine
from tests.support.agents import eventually, running
from tests.support.forwarding import join, join_wan, server
from tests.support.invented import Invented

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

SETTLED = grouping.SETTLING + 1
QUIET = {"probe_interval": 3600, "probe_timeout": 1800, "gossip_interval": 60}
STEADY = {"probe_interval": 1, "probe_timeout": 0.5, "suspicion_mult": 2, "gossip_interval": 0.2}


@asynccontextmanager
async def watching(*names, **settings):
    """Run the agent "one" with its history, and these invented members."""
    async with running(pool=QUIET, **settings) as agent:
        await agent.monitor.incidents.start()
        others = Invented(agent)
        others.join(*names)
        await asyncio.sleep(SETTLED)
        # They share the agent's address, so the agent would replace each one that fails.
        with patch.object(grouping, "replaced_among", lambda *_: set()):
            yield agent, others


async def entries(agent, query="", kinds=None):
    answer = await agent.get(f"/v1/agent/history?{query}")
    assert answer.status == 200, answer
    found = answer.json["Entries"]
    return [one for one in found if (one["Kind"] in kinds if kinds else one["Incident"])]


async def lines(agent, query="", kinds=None):
    return [(one["Text"], one["End"] is None) for one in await entries(agent, query, kinds)]


def seconds(entry):
    start, end = (datetime.fromisoformat(entry[key]) for key in ("Start", "End"))
    return (end - start).total_seconds()


def record(others, name, state):
    others.node.journal.record(name, state, others.node.enter(time.monotonic()))


async def test_a_failure_opens_after_settling_and_ends_with_the_return():
    async with watching(*"abc") as (agent, others):
        heard = []
        agent.monitor.incidents.listeners += [lambda _: 1 / 0, heard.append]
        others.fail("a", tcp=Tcp.REFUSED)
        assert await lines(agent) == []
        await asyncio.sleep(250)
        assert agent.monitor.incidents.current() == heard != []
        others.join("a")
        (entry,) = await entries(agent)
    assert (entry["Text"], round(seconds(entry))) == ("a: its process ended (returned)", 250)
    assert "TCP was refused" in entry["Reason"]
    assert [(one.id, one.end is None) for one in heard] == [(entry["ID"], x) for x in (True, False)]


@pytest.mark.parametrize("between", [1, 10])
async def test_a_healed_partition_is_one_entry_however_its_failures_arrive(between):
    async with watching(*"abcdef") as (agent, others):
        for name in "abc":
            others.fail(name, tcp=Tcp.UNREACHABLE)
            await asyncio.sleep(between)
        await asyncio.sleep(SETTLED)
        assert await lines(agent) == [("a, b and c are cut off from 4 members", True)]
        others.join(*"abc")
        others.fail("d")  # a verdict from the other side
        others.join("d")
        await asyncio.sleep(SETTLED)
        assert await lines(agent) == [("a, b and c were cut off from 4 members (returned)", False)]
        assert agent.monitor.incidents.current() == []


async def test_a_member_that_stays_down_after_a_partition_is_a_failure():
    async with watching(*"abcdef") as (agent, others):
        others.fail(*"abc", tcp=Tcp.UNREACHABLE)
        await asyncio.sleep(100)
        others.join(*"ab")
        await asyncio.sleep(100)
        partition, failure = await entries(agent)
    assert (round(seconds(partition)), failure["Members"], failure["End"]) == (100, ["c"], None)
    assert (partition["Members"], partition["Ending"]) == (["a", "b"], "returned")


async def test_flapping_is_one_entry_and_a_lasting_failure_is_another():
    async with watching(*"abc") as (agent, others):
        for _ in range(7):
            others.fail("a", tcp=Tcp.REFUSED)
            await asyncio.sleep(10)
            others.join("a")
            await asyncio.sleep(10)
        assert await lines(agent) == [("a failed and returned 7 times", True)]
        others.fail("a", tcp=Tcp.REFUSED)
        await asyncio.sleep(400)
        expected = [("a failed and returned 7 times", True), ("a: its process ended", True)]
        assert await lines(agent) == expected
        others.begin_to_leave("a")
        assert [entry["Ending"] for entry in await entries(agent)] == ["removed", "removed"]


async def test_an_agent_that_is_cut_off_names_itself_and_not_the_leader():
    async with watching(*"abcde") as (agent, others):
        for _ in range(4):  # a loose cable
            others.silent = set("abcde")
            agent.agent.had_server = True
            others.fail(*"ab", tcp=Tcp.UNREACHABLE)
            await asyncio.sleep(15)
            others.fail("c")
            await asyncio.sleep(10)
            (incident,) = agent.monitor.incidents.current()
            assert (incident.members, incident.unreachable) == (("one",), tuple("abcde"))
            others.silent = set()
            agent.agent.had_server = False
            others.join(*"abc")
            await asyncio.sleep(5)
        assert await lines(agent) == [("one was cut off from 5 members (returned)", False)] * 4


async def test_a_majority_that_is_removed_was_really_down():
    async with watching(*"ab") as (agent, others):
        others.fail(*"ab", tcp=Tcp.UNREACHABLE)
        await asyncio.sleep(SETTLED)
        assert await lines(agent) == [("one is cut off from 2 members", True)]
        for name in "ab":
            others.begin_to_leave(name)
        (entry,) = await entries(agent)
    assert (entry["Members"], entry["Ending"]) == (["a", "b"], "removed")


async def test_a_verdict_that_only_looks_early_stays_in_its_partition():
    async with watching(*"abcd") as (agent, others):
        others.fail("a", tcp=Tcp.UNREACHABLE, early=True)
        others.fail("b", tcp=Tcp.UNREACHABLE)
        await asyncio.sleep(SETTLED)
        assert await lines(agent) == [("a and b are cut off from 3 members", True)]


async def test_a_late_member_is_missing_in_the_history_and_in_its_explanation():
    async with watching(*"bc") as (agent, others):
        others.join("a", tags={"gback": "60.key"})
        others.fail("a", tcp=Tcp.REFUSED)
        await asyncio.sleep(59)
        assert await lines(agent) == []
        await asyncio.sleep(5)
        assert await lines(agent) == [("a is missing", True)]
        assert "have started" in (await agent.get("/v1/agent/members/a/explain")).json["Next"]
        others.join("a")
        assert await lines(agent, kinds={"missing", "restarted"}) == [
            ("a was missing (returned)", False)
        ]


async def test_an_incident_says_how_it_ended():
    async with watching(*"abcd") as (agent, others):
        heard = []
        agent.monitor.incidents.listeners.append(heard.append)
        agent.agent.cluster.set_reconnect_timeout(100)
        others.fail(*"abc", tcp=Tcp.REFUSED)
        await asyncio.sleep(27)
        others.join("a")
        await agent.put("/v1/agent/force-leave/b?prune")
        await asyncio.sleep(200)
        endings = [entry["Ending"] for entry in await entries(agent)]
    assert endings == ["returned", "removed", "given up"]
    assert heard[0].news == "a failed: its process ended."
    assert heard[3].news == "a is back after 27 s. Its process had ended."
    assert heard[4].news.startswith("b was removed from the pool after 27 s.")
    assert heard[5].news.startswith("c never returned, and was reaped after 1 m")


@pytest.mark.parametrize("step", [3 * 3600, -3600])
async def test_an_incident_keeps_its_length_when_the_clock_is_set(monkeypatch, step):
    async with watching(*"ab") as (agent, others):
        others.fail("a", tcp=Tcp.REFUSED)
        await asyncio.sleep(10)
        wall = VirtualMachine.wall
        monkeypatch.setattr(VirtualMachine, "wall", lambda self: wall(self) + step)
        await asyncio.sleep(5)
        others.join("a")
        assert [round(seconds(entry)) for entry in await entries(agent)] == [15]


@pytest.mark.parametrize(
    ("state", "text"),
    [(State.LEFT, "left and came back"), (State.FAILED, "failed and returned, one after another")],
)
async def test_a_rolling_restart_of_100_members_is_one_line(state, text):
    names, kinds = [f"w{n:02}" for n in range(100)], {"failed", "left", "restarted", "partition"}
    async with watching(*names) as (agent, others):
        for name in names:
            record(others, name, state)
            await asyncio.sleep(8)
            record(others, name, State.ALIVE)
            await asyncio.sleep(2)
        assert await lines(agent, kinds=kinds) == [(f"w00, w01, w02 and 97 more {text}", False)]
        assert [one["Members"] for one in await entries(agent, "member=w50", kinds)] == [["w50"]]


async def test_10000_members_make_few_entries_within_the_size(tmp_path):
    names = [f"web-{n}" for n in range(10_000)]
    async with watching(*names, data_dir=str(tmp_path)) as (agent, others):
        others.fail(*names[:5000], tcp=Tcp.UNREACHABLE)
        await asyncio.sleep(30)
        others.join(*names[:5000])
        found = await entries(agent, kinds={"joined", "partition", "failed"})
    assert [(one["Kind"], len(one["Members"])) for one in found] == [
        ("joined", 10_000),
        ("partition", 5000),
    ]
    assert all(one["End"] for one in found)
    assert (tmp_path / "history.log").stat().st_size < ledger.MAX_ENTRY_BYTES


async def test_a_lost_datacenter_and_a_missing_leader_are_incidents():
    async with (
        server("one", "dc1", dev=True, pool=STEADY) as one,
        server("far", "dc2", dev=True, pool=STEADY) as far,
        running("web", pool=STEADY) as web,
    ):
        for agent in (one, web):
            await agent.monitor.incidents.start()
        await join_wan(far, one)
        await join(web, one)
        await far.agent.stop()
        await eventually(one.monitor.incidents.current, within=120, every=1)
        assert await lines(one) == [("Datacenter dc2 is lost", True)]

        await one.agent.leave()
        await eventually(web.monitor.incidents.current, within=60, every=1)
        assert await lines(web) == [("dc1 has no leader: catalog and keys are down", True)]
        async with server("two", "dc1", dev=True, pool=STEADY) as two:
            await join(web, two)
            assert await lines(web) == [("dc1 had no leader (returned)", False)]


async def test_an_agent_that_joins_later_gives_a_failure_the_same_id():
    async with (
        running("one", pool=STEADY) as one,
        running("doomed", pool=STEADY) as doomed,
        running("late", pool=STEADY) as late,
    ):
        await one.monitor.incidents.start()
        await doomed.agent.join(one.gossip)
        await asyncio.sleep(1)
        await doomed.agent.stop()
        (first,) = await eventually(one.monitor.incidents.current, within=60, every=1)
        await late.monitor.incidents.start()
        await late.agent.join(one.gossip)
        (second,) = await eventually(late.monitor.incidents.current, within=60, every=1)
    assert (second.id, second.start) == (first.id, pytest.approx(first.start, abs=2))


async def test_a_restart_resumes_or_ends_incidents_and_explain_knows_the_past(tmp_path):
    async with watching(*"abcd", data_dir=str(tmp_path)) as (agent, others):
        others.fail(*"abc", tcp=Tcp.REFUSED)
        await agent.put("/v1/event/fire/deploy")
        await agent.put("/v1/event/fire/deploy")
        others.confirm_events("d")
        await asyncio.sleep(SETTLED)
        before = await entries(agent)
    for file in (tmp_path / "serf").iterdir():
        file.unlink()
    await asyncio.sleep(12)

    async with watching(*"bd", data_dir=str(tmp_path)) as (agent, others):
        record(others, "a", State.FAILED)
        await asyncio.sleep(grouping.RESUME_TIMEOUT)
        after = await entries(agent)
        gap = (await entries(agent, kinds={"not seen"}))[-1]
        events = (await agent.get("/v1/agent/history")).json["Events"]
        told = [(await agent.get(f"/v1/agent/members/{name}/explain")).json for name in "bc"]
        assert len(await entries(agent, kinds={"joined"})) == 1

    assert [one["ID"] for one in after] == [one["ID"] for one in before]
    assert [one["End"] is None for one in after] == [True, False, False]
    assert (gap["Text"], round(seconds(gap))) == ("this agent was not running", 12)
    assert [(one["Name"], one["Count"]) for one in events] == [("deploy", 2)]
    assert [(one["State"], one["Past"][-1]["Text"]) for one in told] == [
        ("alive", "b: its process ended (returned)"),
        ("forgotten", "c: its process ended (removed)"),
    ]


@pytest.mark.parametrize(("step", "text"), [(3600, "suspended"), (-3600, "set back")])
async def test_a_step_of_the_clock_is_a_gap(monkeypatch, step, text):
    async with watching() as (agent, _):
        await asyncio.sleep(100)
        wall = VirtualMachine.wall
        monkeypatch.setattr(VirtualMachine, "wall", lambda self: wall(self) + step)
        await asyncio.sleep(tracker.HEARTBEAT)
        (gap,) = (one for one in await entries(agent, kinds={"not seen"}) if text in one["Text"])
    assert max(step, 0) <= seconds(gap) < max(step, 0) + 60


@pytest.mark.parametrize(("slept", "moves_by"), [(3600, 0), (0, 3600)], ids=["suspension", "step"])
async def test_only_a_step_of_the_clock_moves_an_open_incident(monkeypatch, slept, moves_by):
    async with watching("web") as (agent, others):
        others.fail("web", tcp=Tcp.REFUSED)
        await asyncio.sleep(100)
        (before,) = await entries(agent)
        wall = VirtualMachine.wall
        monkeypatch.setattr(VirtualMachine, "wall", lambda self: wall(self) + 3600)
        monkeypatch.setattr(VirtualMachine, "slept", lambda _: slept, raising=False)
        await asyncio.sleep(tracker.HEARTBEAT)
        (after,) = await entries(agent)
        explained = (await agent.get("/v1/agent/members/web/explain")).json

    moved = datetime.fromisoformat(after["Start"]) - datetime.fromisoformat(before["Start"])
    assert moved.total_seconds() == pytest.approx(moves_by, abs=1)
    assert explained["For"] == f"{(slept + 130) // 60} minutes"


async def test_a_token_learns_no_hidden_name():
    acl = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "root"}
    rules = 'agent "" {policy="read"} node "web" {policy="read"} event "d" {policy="read"}'
    names = ["secret-1", "secret-2", "secret-3", "web-1", "web-2"]
    async with watching(*names, name="secret-0", bootstrap=True, server=True, **acl) as (
        agent,
        others,
    ):
        await agent.put(
            "/v1/acl/create?token=root", json.dumps({"ID": "t", "Rules": rules}).encode()
        )
        for name in ("deploy", "secret"):
            await agent.put(f"/v1/event/fire/{name}?token=root")
        others.fail("secret-1", "web-1", tcp=Tcp.UNREACHABLE)
        await asyncio.sleep(100)
        others.fail("secret-2", "web-2", tcp=Tcp.REFUSED, by=("secret-3",))
        await asyncio.sleep(SETTLED)
        seen = (await agent.get("/v1/agent/history?token=t")).json
        whole = await entries(agent, "token=root")
        assert await entries(agent, "token=t&member=secret-1") == []

    del seen["Node"]  # the token may read the agent
    assert "secret" not in json.dumps(seen)
    assert whole[0]["ID"] not in json.dumps(seen)
    assert [one["Text"] for one in seen["Entries"][1:]] == [
        "web-1 and web-2 joined",
        "web-1 is cut off from the rest",
        "web-2: its process ended",
    ]
    assert [one["Name"] for one in seen["Events"]] == ["deploy"]


@pytest.mark.parametrize("since", ["12", "-1h", "0", "1e9d", "%00"])
async def test_a_wrong_since_is_refused(since):
    async with running(pool=QUIET) as agent:
        assert (await agent.get(f"/v1/agent/history?since={since}")).status == 400
