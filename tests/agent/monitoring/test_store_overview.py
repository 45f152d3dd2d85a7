"""The overview names a store that is lost, full, or one of two, at servers and at clients."""

import pytest

from agent.store.etcd import advice
from simulations.local import wait
from tests.support.agents import eventually, running
from tests.support.bugs import planted
from tests.support.etcd import etcd_cluster, swap_disk
from tests.support.forwarding import join, server

pytestmark = pytest.mark.system


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


async def shown(agent, headline):
    """Wait for a headline, and return the overview."""
    seen = {}

    async def has_it():
        seen.update((await agent.get("/v1/agent/overview")).json)
        return headline in seen["Headline"]

    await wait.eventually(has_it, within=20, what=lambda: f"{headline!r} in {seen}", every=0.1)
    return seen


async def test_a_full_and_a_lost_etcd_get_their_own_advice(etcd, monkeypatch):
    monkeypatch.setattr("agent.store.disk_health.PROBE_INTERVAL", 600)
    async with server("a", "dc1", store=etcd.url()) as a, running("client") as client:
        await eventually(lambda: a.agent.leads, within=30)
        await join(client, a)
        a.store.disk.fail(advice.full(42))
        for one in (a, client):
            found = await shown(one, "etcd of dc1 is full")
            assert "`etcdctl compact 42`" in found["Next"]
            assert "disk" not in found["Next"]
        await swap_disk(etcd, keep_as="disk")
        for one in (a, client):
            found = await shown(one, "has lost its store")
            assert "-bootstrap" not in str(found["Problems"])


async def test_two_leaders_are_a_problem_everywhere(etcd, tmp_path):
    async with (
        etcd_cluster(tmp_path / "other") as other,
        server("a", "dc1", store=etcd.url()) as a,
        server("b", "dc1", store=other.url()) as b,
        running("client") as client,
    ):
        for one in (b, client):
            await join(one, a)
        for one in (a, b, client):
            await shown(one, "more than one leader: a and b")


async def test_only_the_server_that_stepped_down_says_so(etcd):
    async with (
        server("a", "dc1", store=etcd.url()) as a,
        server("stray", "dc1", bootstrap=True) as stray,
    ):
        await join(stray, a)
        seen = await shown(stray, "stray has stepped down: a leads")
        assert "with the -store of a" in seen["Next"]
        assert "stepped down" not in (await a.get("/v1/agent/overview")).text


async def test_the_barrier_and_the_election_recover_from_exceptions(etcd, monkeypatch):
    monkeypatch.setattr("gossip.system.task_failures.PAUSES", (0.01,))
    async with server("a", "dc1", store=etcd.url()) as a:
        await eventually(lambda: a.agent.leads, within=30)
        engine = a.agent.shared.engine
        for target, task in (
            ("barrier.read_head", "reads from etcd"),
            ("election.Election._renew", "the election"),
        ):
            with planted(f"agent.store.etcd.{target}") as bug:
                await eventually(lambda: bug.raised >= 3, within=30)
                if not engine.barrier.is_down:
                    await engine.election.withdraw()
                assert f"{task} keeps failing" in (await a.get("/v1/agent/overview")).text
            await eventually(lambda: a.agent.leads, within=30)
            assert (await a.put("/v1/kv/key", b"value")).json is True
