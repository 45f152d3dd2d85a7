"""The journal's routes and ``gossip explain``."""

import asyncio
import json
import os
import re
import sys
import time
from dataclasses import replace
from datetime import datetime, timedelta

import pytest

from agent import cli
from agent.pools.witnesses import QUERY
from gossip import MemberFailed, MemberSuspected
from gossip.swim.detection.false_accusers import Accusers
from gossip.swim.evidence import State
from gossip.swim.journal import JOURNAL_SIZE
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, server
from tests.support.invented import invented
from tests.support.own_network import run_in_own_network

PASSIVE = {"probe_interval": 3600.0}
STEADY = {"suspicion_mult": 3, "suspicion_max_timeout_mult": 1}


@pytest.mark.system
@pytest.mark.timeout(450)
def test_five_stories_on_real_agents():
    run_in_own_network("router", "tests/agent/monitoring/story_cases.py", within=420)


async def test_changes_block_and_resume():
    async with running(pool=PASSIVE) as one, running("a/b", pool=PASSIVE) as two:
        index = (await one.get("/v1/agent/changes")).index
        waiting = asyncio.create_task(one.get(f"/v1/agent/changes?index={index}&since={index}"))
        await two.agent.join(one.gossip)
        (joined,) = (await waiting).json
        assert (joined["Member"], joined["Index"], joined["Way"]) == ("a/b", index + 1, "exchange")
        assert (await one.get("/v1/agent/members/a%2Fb/history")).json == [joined]
        for foreign in (1, index + 9):
            whole = await one.get(f"/v1/agent/changes?since={foreign}")
            assert (len(whole.json), whole.headers["x-changes-gap"]) == (2, "true")
        assert (await one.get("/v1/agent/changes?since=x")).status == 400
        assert (await one.get("/v1/agent/changes?wan=1")).json == []
        for path in ("", "one", "nobody/history", "one/explain?wan=1"):
            assert (await one.get(f"/v1/agent/members/{path}")).status == 404


@pytest.mark.virtual_time
async def test_a_bystander_asks_the_accuser():
    async with running(pool=PASSIVE) as one, running("two", pool=STEADY) as two:
        cluster = one.agent.cluster
        named, plain = cluster.subscribe(kinds=(MemberSuspected, MemberFailed)), cluster.subscribe()
        await two.agent.join(one.gossip)
        async with running("three", pool=PASSIVE) as three:
            for seed in (one, two):
                await three.agent.join(seed.gossip)
        await eventually(lambda: cluster.node.journal.state("three") == "failed", within=60)

        assert "-ask" in (await one.get("/v1/agent/members/three/explain")).json["Next"]
        asked = (await one.get("/v1/agent/members/three/explain?ask")).json
        assert asked["Notes"][0].startswith("two reports: its probe failed")
        assert "force-leave three" in asked["Next"]
        two.agent.cluster.on_query(QUERY, lambda _: b"nonsense")
        asked = (await one.get("/v1/agent/members/three/explain?ask")).json
        assert asked["Notes"][0].startswith("two did not answer")
        assert cluster.telemetry().members["failed"] == 1
    assert [event.change.after async for event in named][-2:] == ["suspect", "failed"]
    assert MemberSuspected not in [type(event) async for event in plain]


async def test_evidence_hides_members_that_the_token_may_not_read():
    acls = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}
    async with server("lead", "dc1", KEY, bootstrap=True, **acls) as lead:
        token = {"ID": "few", "Rules": 'node "web" { policy = "read" }'}
        await lead.put("/v1/acl/update?token=master", json.dumps(token).encode())
        journal = lead.agent.cluster.node.journal
        journal.record("web", State.ALIVE, time.monotonic())
        journal.declared("web", "lead", time.monotonic())
        journal.record("web", State.FAILED, time.monotonic())
        for path in ("changes", "members/web/history", "members/web/explain"):
            assert "lead declared" in (await lead.get(f"/v1/agent/{path}?token=master")).text
            text = (await lead.get(f"/v1/agent/{path}?ask&token=few")).text
            assert "(hidden) declared" in text
            assert "lead" not in text


async def test_a_step_of_the_wall_clock_moves_only_later_changes(monkeypatch):
    async with running() as one:
        history = one.agent.lan.history
        history.date()
        first = history.last("one")
        before = history.time_of(first)
        with monkeypatch.context() as patch:
            patch.setattr(time, "time", lambda: 86400.0)
            history.date()
        assert history.time_of(first) == before
        assert history.time_of(replace(first, number=2)).startswith("1970-")


async def test_the_command_escapes_names_and_suggests_near_ones(capsys):
    async with running("web-1") as one:
        one.agent.cluster.node.journal.defended("\x1b[2J\udcff", time.monotonic())
        assert (await one.get("/v1/agent/changes")).status == 200
        argv = ["explain", f"-http-addr=127.0.0.1:{one.port}"]
        assert await asyncio.to_thread(cli.main, [*argv, "web-1"]) == 0
        assert await asyncio.to_thread(cli.main, [*argv, "web1"]) == 1
    out, err = capsys.readouterr()
    assert "refuted an accusation" in out
    assert "\x1b" not in out
    assert "web-1" in err


def refute(agent, name, *accusers):
    """Record a suspicion by each accuser, and its refutation."""
    journal = agent.agent.cluster.node.journal
    for accuser in accusers:
        if name == "one":
            journal.defended(accuser, time.monotonic())
        else:
            journal.suspected(name, accuser, time.monotonic())
            journal.cleared(name, time.monotonic())


async def output(agent, *words, zone="UTC"):
    command, *rest = words
    argv = (sys.executable, "-m", "agent", command, f"-http-addr=127.0.0.1:{agent.port}", *rest)
    env = os.environ | {"TZ": zone}
    process = await asyncio.create_subprocess_exec(*argv, stdout=asyncio.subprocess.PIPE, env=env)
    return (await process.communicate())[0].decode()


async def test_explain_and_top_show_local_times_and_a_since_that_refutations_leave_alone():
    async with invented("web") as (agent, others):
        for name in ("one", "web"):
            others.backdate(name, 2.5 * 86400)
            refute(agent, name, "db")
        found = (await agent.get("/v1/agent/members/web/explain")).json
        began, *_, refuted = (change["Time"] for change in found["Changes"][2:])
        assert found["Since"] == began
        assert began.endswith("Z")
        hours = 12 - datetime.fromisoformat(refuted).hour or 1  # far from the reader's midnight
        zone, shift = f"ZONE{-hours:+}", timedelta(hours=hours)
        old = f"{datetime.fromisoformat(began) + shift:%Y-%m-%dT%H:%M:%S}"
        new = f"{datetime.fromisoformat(refuted) + shift:%H:%M:%S}"

        told = await output(agent, "explain", "web", zone=zone)
        assert told.startswith(f"web is ALIVE since {old}, for 2 days,")
        assert f"\n  {old}  web is still running" in told
        assert f"\n  {new}  web is alive: it refuted" in told
        frame = await output(agent, "top", zone=zone)
        assert re.findall(r"alive +(\w+) +\S+ +2 d ", frame) == ["one", "web"]
        assert f"\n{old} ● web is still running" in frame
        assert f"\n{new} ● web answers again" in frame


async def test_since_outlasts_the_ring_and_begins_anew_after_a_failure():
    async with invented("web") as (agent, others):
        history = agent.agent.lan.history
        joined = history.last("web")
        refute(agent, "web", *["db"] * JOURNAL_SIZE)
        early = history.last("web")
        assert history.beginning(early) is joined
        others.node.journal.suspected("web", "db", time.monotonic())
        assert history.beginning(history.last("web")).after is State.SUSPECT
        others.flap("web", times=1)
        refute(agent, "web", "db")
        assert history.beginning(history.last("web")).before is State.FAILED
        assert history.beginning(early) is joined


@pytest.mark.parametrize("name", ["web", "one"])
async def test_a_member_that_keeps_refuting_is_called_repeatedly_suspected(name):
    async with invented("web") as (agent, _):
        path = f"/v1/agent/members/{name}/explain"
        refute(agent, name, "db", "db")
        assert (await agent.get(path)).json["Notes"] == []
        refute(agent, name, "db")
        assert "Check db too" in (await agent.get(path)).json["Next"]
        refute(agent, name, "cache")
        found = (await agent.get(path)).json
    assert found["Notes"][0].startswith(f"{name} is repeatedly suspected: it refuted 4 suspicions")
    assert found["Next"].startswith(f"On {name}, check CPU load and limits")
    assert "too" not in found["Next"]


async def test_old_suspicions_and_those_of_a_troubled_accuser_are_not_held_against_a_member():
    async with invented("web", "db", "cache") as (agent, others):
        now = time.monotonic()
        with others.backdating() as journal:
            journal.accusers = Accusers(spacing=0.5)  # as with the default probe interval
            for seconds in (900, 800, 700):
                journal.defended("db", now - seconds)
            for seconds, name in ((50, "cache"), (40, "web"), (30, "web"), (20, "web")):
                journal.suspected(name, "db", now - seconds)
                journal.cleared(name, now - seconds)
        assert (await agent.get("/v1/agent/members/one/explain")).json["Notes"] == []
        found = (await agent.get("/v1/agent/members/web/explain")).json
    assert (found["Notes"], found["Next"][:6]) == ([], "On db,")
