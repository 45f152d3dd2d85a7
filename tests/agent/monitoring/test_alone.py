"""A machine that is alone says so: in deployments, in its overview and to its receivers."""

import asyncio
import json
import shutil

import pytest

from agent.model.receivers import Format, Receiver
from agent.monitoring.incidents.listing import listed
from agent.pools.seeds import SeedSettings
from tests.agent.http.api.test_operator import cli
from tests.agent.monitoring.test_headline import KEY, OTHER_KEY, seen_by_token, try_seed
from tests.agent.monitoring.test_overview import overview
from tests.support.agents import running
from tests.support.notifying import CALM
from tests.support.receivers import hook

pytestmark = pytest.mark.slow

NEVER_MET = "has never met another member"
NOBODY = "127.0.0.1:1"
virtual_time = pytest.mark.virtual_time


async def warnings(agent):
    """Return whether a retained event, a plan and the receipts warn."""
    answers = (
        await agent.put("/v1/event/fire/deploy?retain"),
        await agent.get("/v1/internal/rollout/plan/deploy"),
        await agent.get("/v1/event/receipts/deploy"),
    )
    assert {answer.status for answer in answers} == {200}
    return {NEVER_MET in answer.text for answer in answers}


async def seek(agent, *seeds):
    await agent.monitor.start()
    agent.agent.lan.seeds.settings = SeedSettings(retry_join=seeds)
    await agent.agent.lan.join_configured()


def notifying(receiver, **settings):
    return running(pool=CALM, notify=(Receiver(receiver.url, Format.JSON),), **settings)


@virtual_time
async def test_deployments_warn_until_the_agent_has_met_a_member(tmp_path):
    async with running(data_dir=str(tmp_path)) as one, running("two") as two:
        await seek(one, one.gossip)
        await asyncio.sleep(5)
        assert await warnings(one) == {True}
        assert NEVER_MET in (await one.put("/v1/event/fire/a?receipts=handled")).text
        assert NEVER_MET not in (await one.put("/v1/event/fire/a")).text
        await one.agent.join(two.gossip)
        assert await warnings(one) == {False}
        await two.agent.lan.leave()
        await asyncio.sleep(5)
    async with running(data_dir=str(tmp_path)) as one:
        assert await warnings(one) == {False}


async def test_a_dev_agent_does_not_warn():
    async with running(dev=True) as one:
        assert await warnings(one) == {False}


async def test_a_rollout_warns_once_at_its_start():
    async with running() as one:
        _, out, err = await cli(one, "event", "-batch=1", "-format=json", "deploy", "v1")
    assert err.count(NEVER_MET) == 1
    assert NEVER_MET in json.loads(out)["Warnings"][0]


@virtual_time
async def test_the_overview_names_recent_callers_with_another_key():
    async with running(pool=CALM, **KEY) as one:
        async with running("two", **OTHER_KEY) as two:
            await try_seed(two, one.gossip)
        seen = await overview(one)
        assert seen["State"] == "alone"
        assert "cannot decrypt recent messages from 127.0.0.1" in seen["Reason"]
        assert "current key" in seen["Next"]
        assert "decrypt" not in (await seen_by_token(one, "one"))["Reason"]
        await asyncio.sleep(301)
        assert "decrypt" not in (await overview(one))["Reason"]


@virtual_time
async def test_the_refusal_at_the_last_machine_names_its_seeds_file():
    async with running() as one:
        await try_seed(one, NOBODY)
        answer = await one.get("/v1/internal/rollout/plan/deploy")
    assert (answer.status, "join.hcl or its retry_join" in answer.text) == (503, True)


@virtual_time
async def test_a_lockout_is_reported_once_with_its_reason_and_resolved_by_a_join():
    async with (
        hook() as receiver,
        notifying(receiver, **KEY) as one,
        running("seed", pool=CALM, **OTHER_KEY) as seed,
        running("two", pool=CALM, **KEY) as two,
    ):
        await seek(one, seed.gossip)
        await asyncio.sleep(290)
        assert not receiver.bodies
        await asyncio.sleep(400)
        (message,) = receiver.bodies
        assert "one cannot join its pool" in str(message)
        assert (await overview(one))["Reason"] in str(message)
        assert "same gossip key" in str(message)
        assert seed.gossip not in str(await listed(one.monitor.incidents, 0, "one".__eq__))
        await one.agent.join(two.gossip)
        await asyncio.sleep(90)
        assert [body["state"] for body in receiver.bodies] == ["open", "resolved"]


@virtual_time
async def test_a_lockout_outlasts_a_restart_and_is_closed_without_seeds(tmp_path):
    async with hook() as receiver:
        for seeds, states in (([NOBODY], ["open"]),) * 2 + (([], ["open", "resolved"]),):
            async with notifying(receiver, data_dir=str(tmp_path)) as one:
                await seek(one, *seeds)
                await asyncio.sleep(360)
            assert [body["state"] for body in receiver.bodies] == states
        assert "no longer looks for its pool" in str(receiver.bodies[-1])


@virtual_time
async def test_an_agent_whose_only_seed_is_itself_reports_nothing():
    async with hook() as receiver, notifying(receiver) as one:
        await seek(one, one.gossip)
        await asyncio.sleep(400)
        assert not receiver.bodies


@virtual_time
@pytest.mark.parametrize(
    ("name", "reason", "step"),
    [
        ("clone", "conflicting node ID", "Give each agent its own node ID."),
        ("original", "so one is a copy", "Give the copy its own name (-node) and node ID."),
    ],
)
async def test_the_clone_of_a_whole_directory_reports_its_refusal(tmp_path, name, reason, step):
    same = {"pool": CALM, "node_id": "40e4a748-2192-161a-0510-9bf59fe950b5"}
    async with (
        hook() as receiver,
        running("seed", pool=CALM) as seed,
        running("original", data_dir=str(tmp_path / "a"), **same) as original,
    ):
        await original.agent.join(seed.gossip)
        await asyncio.sleep(10)
        shutil.copytree(tmp_path / "a", tmp_path / "b")
        notify = (Receiver(receiver.url, Format.JSON),)
        async with running(name, data_dir=str(tmp_path / "b"), notify=notify, **same) as clone:
            await seek(clone, seed.gossip)
            await asyncio.sleep(200)
            (message,) = receiver.bodies
            assert reason in message["text"]
            assert step in message["text"]
            assert "network" not in message["text"]
            assert "key" not in message["text"]
            narrowed = str(await listed(clone.monitor.incidents, 0, "seed".__eq__))
            assert step in narrowed
            assert reason not in narrowed
            assert "original" not in narrowed


@virtual_time
async def test_a_lone_start_that_nobody_refuses_still_suspects_the_network(tmp_path):
    async with running("seed", pool=CALM) as seed, running(data_dir=str(tmp_path / "a")) as one:
        await one.agent.join(seed.gossip)
        await asyncio.sleep(10)
        shutil.copytree(tmp_path / "a", tmp_path / "b")  # as after a power cut
    async with hook() as receiver, notifying(receiver, data_dir=str(tmp_path / "b")) as one:
        await seek(one, seed.gossip)
        await asyncio.sleep(200)
        assert "Either its network or its gossip key is wrong" in receiver.bodies[0]["text"]


@virtual_time
async def test_a_clone_that_has_its_originals_name_and_remembers_no_peer_reports_itself(tmp_path):
    same = {"pool": CALM, "node_id": "40e4a748-2192-161a-0510-9bf59fe950b5"}
    async with (
        hook() as receiver,
        running("seed", pool=CALM) as seed,
        running("original", **same) as original,
    ):
        await original.agent.join(seed.gossip)
        notify = (Receiver(receiver.url, Format.JSON),)
        async with running("original", data_dir=str(tmp_path), notify=notify, **same) as clone:
            await seek(clone, seed.gossip)
            await asyncio.sleep(400)

            (message,) = receiver.bodies
            assert "so one is a copy" in message["text"]
