"""The agent's work in a large pool: counted in renderings, commits, and items per turn of the loop."""

import asyncio
import io
import json
import logging
from collections import Counter
from contextlib import asynccontextmanager

import msgpack
import pytest

from agent.http.answers import LONG
from agent.http.api.agent import render_member
from agent.monitoring import feed
from agent.monitoring.incidents import tracker
from agent.monitoring.incidents.routine import Routine
from agent.pools import change_log
from agent.rpc import answers
from gossip.events import MemberFailed
from simulations.cluster.cluster import LocalCluster
from tests.agent.http.api.test_stream import watching
from tests.agent.leadership.test_reconcile import failed, member, reconciling, serf_check
from tests.support.agents import eventually
from tests.support.invented import invented

pytestmark = pytest.mark.slow

NAMES = [f"m{number}" for number in range(600)]


def counted(monkeypatch, owner, name, function):
    """Return a list that receives the arguments of each call of a function."""
    calls = []

    def count(*arguments, **named):
        calls.append(arguments)
        return function(*arguments, **named)

    monkeypatch.setattr(*((owner, name) if name else (owner,)), count)
    return calls


@asynccontextmanager
async def growth_per_turn(items):
    """Yield a list that receives by how much `items` grows in each turn of the loop."""
    steps = []

    async def follow():
        while True:
            before = len(items)
            await asyncio.sleep(0)
            steps.append(len(items) - before)

    task = asyncio.create_task(follow())
    await asyncio.sleep(0)
    try:
        yield steps
        await asyncio.sleep(0)
    finally:
        task.cancel()


@pytest.mark.parametrize(
    ("query", "style"), [("", {"separators": (",", ":")}), ("?pretty", {"indent": 4})]
)
async def test_the_list_renders_only_the_member_that_changed(monkeypatch, query, style):
    async with invented(*NAMES, 'é\n"\udcff') as (agent, others):
        await agent.get(f"/v1/agent/members{query}")
        calls = counted(monkeypatch, "agent.http.api.agent.render_member", "", render_member)
        others.fail("m7")
        answer = await agent.get(f"/v1/agent/members{query}")
        assert [one.name for (one,) in calls] == ["m7"]
        rows = [render_member(one) for one in agent.agent.cluster.members()]
        text = json.dumps(rows, ensure_ascii=False, **style).replace("\udcff", "\ufffd")
        assert answer.text == text + ("\n" if query else "")


async def test_the_log_counts_a_crowd_of_joins_and_names_every_failure(monkeypatch, caplog):
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(change_log, "JOINS_INTERVAL", 600)
    async with invented() as (_, others), growth_per_turn(caplog.records) as steps:
        others.join(*NAMES)
        others.fail(*NAMES)
        await eventually(lambda: f"MemberFailed member={NAMES[-1]}" in caplog.text)
    titles = Counter(message.split()[0] for message in caplog.messages)
    assert (titles["MemberJoined"], titles["MemberFailed"]) == (256, 600)
    assert f"more members joined members={601 - 256}" in caplog.messages
    assert max(steps) < 100
    assert "member" not in titles  # the library's own lines


async def test_the_history_does_not_let_a_crowd_of_joins_pile_up(monkeypatch):
    monkeypatch.setattr(tracker, "MIN_PAUSE", 600)
    monkeypatch.setattr(tracker, "HEARTBEAT", 600)
    arrivals = counted(monkeypatch, Routine, "arrived", Routine.arrived)
    async with invented() as (agent, others):
        await agent.monitor.start()
        await asyncio.sleep(0)  # the first update
        others.join(*NAMES)
        await agent.put("/v1/event/fire/x")  # the driver's turn publishes the joins
        await eventually(lambda: len(arrivals) == len(NAMES))


async def test_an_idle_stream_does_not_look_at_every_member(monkeypatch):
    monkeypatch.setattr(feed, "SCAN_INTERVAL", 0.01)
    async with (
        invented(*NAMES) as (agent, _),
        watching(agent, "agent/stream?of=overview") as stream,
    ):
        await stream.next("overview")
        cluster, scanner = agent.agent.cluster, agent.monitor.feeds["lan"]
        await eventually(lambda: agent.agent.lan.agreement.current)
        walks = counted(monkeypatch, cluster, "last_changes", cluster.last_changes)
        looks = counted(monkeypatch, feed, "round_trip", feed.round_trip)
        first = scanner.scans
        await eventually(lambda: len({name for _, name in looks}) > len(NAMES))
        assert len(looks) <= 128 * (scanner.scans - first + 1)
        assert walks == []


async def test_failures_that_arrive_together_share_commits(monkeypatch):
    async with reconciling(*map(member, NAMES)) as (pool, store, reconciler):
        running = asyncio.create_task(reconciler.run())
        await eventually(lambda: serf_check(store, NAMES[-1]))
        commits = counted(monkeypatch, store.engine, "commit", store.engine.commit)
        for name in NAMES:
            pool.table[name] = failed(name)
            pool.events.put_nowait(MemberFailed(pool.table[name]))
        await eventually(lambda: all(serf_check(store, name)[0] == "critical" for name in NAMES))
        running.cancel()
        assert len(commits) <= 20


async def test_rpc_renders_a_long_list_in_slices(monkeypatch):
    calls = counted(monkeypatch, answers, "parse_ip", answers.parse_ip)
    async with growth_per_turn(calls) as steps:
        data = await answers.encode(
            7, {"Event": "member-join", "Members": [*map(member, NAMES)]}, ""
        )
    _, body = msgpack.Unpacker(io.BytesIO(data))
    assert [one["Name"] for one in body["Members"]] == NAMES
    assert 0 < max(steps) <= 256


async def test_the_threads_of_long_lists_do_not_delay_the_exit():
    async with LocalCluster(1) as cluster:
        (agent,) = cluster.agents
        for number in range(LONG):
            body = {"Name": f"c{number}", "TTL": "1h"}
            await agent.call("PUT", "/v1/agent/check/register", json.dumps(body).encode())
        for query in ("", "?filter=Status==critical"):
            assert b"c255" in (await agent.call("GET", f"/v1/agent/checks{query}")).body
        await agent.call("PUT", "/v1/agent/leave")
        await eventually(lambda: not agent.process.running, within=30)
        assert "not waiting for threads" not in agent.process.log.read_text()
