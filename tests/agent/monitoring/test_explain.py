"""The journal's routes and ``gossip explain``."""

import asyncio
import json
import time
from dataclasses import replace

import pytest

from agent import cli
from agent.pools.witnesses import QUERY
from gossip import MemberFailed, MemberSuspected
from gossip.swim.evidence import State
from tests.support.agents import eventually, running
from tests.support.forwarding import KEY, server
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
    async with server("lead", "dc1", KEY, dev=True, **acls) as lead:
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
