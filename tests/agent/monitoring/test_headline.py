"""The headline is green only if all is well, and gives the true reason why an agent is alone."""

import asyncio
import time
from contextlib import suppress
from uuid import UUID

import pytest

from agent.monitoring.incidents.entry import Entry
from agent.monitoring.incidents.incident import Kind
from agent.monitoring.overview import Overview
from agent.pools.absences import Expected
from gossip.errors import JoinError
from gossip.stories import tell
from gossip.swim.evidence import Change, State
from tests.agent.http.api.test_retained import no_waits  # noqa: F401
from tests.agent.monitoring.test_overview import eventually, main, overview
from tests.support.agents import running
from tests.support.firing import fire
from tests.support.handlers import handling

pytestmark = pytest.mark.slow

KEY, OTHER_KEY = {"encrypt": "A" * 32}, {"encrypt": "B" * 32}
SAME_ID = {"node_id": str(UUID(int=1))}


async def command(agent, name, *args):
    return await asyncio.to_thread(main, [name, f"-http-addr=127.0.0.1:{agent.port}", *args])


async def seen_by_token(agent, *names):
    report = await agent.monitor.survey.report("", None, fresh=True)
    return Overview(
        agent.agent, agent.agent.lan, names.__contains__, report, agent.monitor
    ).render()


async def failed_deployments(agent):
    gauges = (await agent.get("/v1/agent/metrics")).json["Gauges"]
    return next(one["Value"] for one in gauges if one["Name"] == "gossip.retained_events_failed")


async def try_seed(agent, address):
    agent.agent.cluster.joiner.keep([address])
    await eventually(lambda: agent.agent.lan.seeds.isolated)
    with suppress(JoinError):
        await agent.agent.join(address)


async def test_a_refused_deployment_names_the_wrong_key():
    async with running() as one, running("seed", **KEY) as seed:
        await try_seed(one, seed.gossip)
        answer = await one.put("/v1/event/fire/deploy?retain&receipts&wait=1ms")
        assert (answer.status, "same gossip key" in answer.text) == (503, True)


async def test_a_pool_without_servers_says_that_other_checks_are_unknown():
    async with running() as one, running("two") as two:
        await one.agent.join(two.gossip)
        reason = (await overview(one))["Reason"]
        limit = "Only this agent's checks count. Members with report_checks also tell of lasting failures."
        assert (limit in reason, "server" in reason) == (True, False)


async def test_a_failed_deployment_is_a_problem_until_a_run_succeeds(tmp_path):
    handler = "latest:deploy=grep -q good"
    async with running(data_dir=str(tmp_path)) as one, handling(one, handler):
        await fire(one, "deploy?receipts=handled", b"not retained")
        assert await failed_deployments(one) == 0
        await fire(one, "deploy?retain&receipts=handled", b"bad")
        assert (await overview(one))["Headline"] == "A deployment has failed on one: deploy"
        assert "`gossip receipts deploy` has the error" in (await overview(one))["Next"]
    async with running(data_dir=str(tmp_path)) as one, handling(one, handler):
        assert ((await overview(one))["State"], await failed_deployments(one)) == ("deployment", 1)
        await fire(one, "deploy?receipts=handled", b"bad repair")
        assert await failed_deployments(one) == 1
        await fire(one, "deploy?receipts=handled", b"good")
        assert ((await overview(one))["State"], await failed_deployments(one)) == ("alone", 0)


async def test_an_open_incident_is_a_problem_for_those_who_may_see_it():
    async with running() as one:
        now = one.monitor.incidents.now()
        members = {"web": now, "secret": now}
        entry = Entry("id", Kind.FAILED, "lan", now, members=members, down=set(members))
        one.monitor.incidents.ledger.put(entry)
        seen = await overview(one)
        assert (seen["State"], "secret" in seen["Reason"]) == ("incident", True)
        seen = await seen_by_token(one, "one", "web")
        assert (seen["State"], "secret" in str(seen)) == ("incident", False)
        assert (await seen_by_token(one, "one"))["State"] == "well"
        entry.end = now
        assert (await overview(one))["State"] == "alone"


@pytest.mark.parametrize(
    ("ours", "theirs", "advice"),
    [
        (KEY, OTHER_KEY, "same gossip key"),
        (KEY, {}, "same gossip key"),
        ({}, KEY, "same gossip key"),
        ({}, {"pool": {"label": "other"}}, "label"),
        ({}, {"datacenter": "west"}, "-datacenter"),
        (SAME_ID, SAME_ID, "own node ID"),
    ],
)
async def test_a_refused_agent_does_not_blame_the_network(ours, theirs, advice, capsys):
    async with running(**ours) as one, running("secret", **theirs) as seed:
        await try_seed(one, seed.gossip)
        seen, limited = await overview(one), await seen_by_token(one, "one")
        assert (seen["State"], seed.gossip in seen["Reason"]) == ("isolated", True)
        assert advice in seen["Next"] == limited["Next"]
        assert "network" not in seen["Reason"] + seen["Next"]
        assert "secret" not in str(limited)
        assert await command(one, "join", seed.gossip) == 1
        assert advice in capsys.readouterr().err
        assert await command(one, "members", "-agreement") == 0
        assert advice in capsys.readouterr().err


async def test_a_refusal_is_forgotten_when_its_address_falls_silent():
    async with running() as one:
        async with running("seed", **KEY) as seed:
            await try_seed(one, address := seed.gossip)
            assert "gossip key" in (await overview(one))["Next"]
        await try_seed(one, address)
        assert "Check the network" in (await overview(one))["Next"]


async def test_both_sides_tell_of_a_refusal_by_one_side(monkeypatch):
    async with running(pool={"push_pull_interval": 0.1}) as one, running("seed") as seed:
        monkeypatch.setattr(seed.agent.lan, "_rule", lambda member: "Member is unwanted")
        await one.agent.join(seed.gossip)
        await eventually(one.agent.cluster.last_refusal)
        await one.get("/v1/agent/agreement")
        assert "may have refused" in (await overview(one))["Reason"]
        assert "Member is unwanted" in (await overview(seed))["Reason"]
        monkeypatch.setattr("agent.pools.seeds.REFUSAL_SHOWN", -1000)
        assert "unwanted" not in (await overview(seed))["Reason"]


@pytest.mark.parametrize("settings", [{}, KEY])
async def test_joining_an_http_port_says_so(settings, capsys):
    async with running(**settings) as one:
        assert await command(one, "join", f"127.0.0.1:{one.port}") == 1
    error = capsys.readouterr().err
    assert "HTTP port" in error
    assert "repeat this" not in error


@pytest.mark.parametrize("state", [State.LEFT, State.FAILED, State.LEAVING])
def test_only_a_live_member_refutes_an_accusation(state):
    assert "refuted" not in tell(Change(2, 0.0, "old", state, state)).text


@pytest.mark.parametrize(
    ("due_in", "is_refused", "state"),
    [(600, False, "expected"), (600, True, "isolated"), (-1, False, "isolated")],
)
async def test_an_agent_that_has_met_nobody_misses_nobody(due_in, is_refused, state, monkeypatch):
    async with running() as one, running("seed", **KEY) as seed:
        address, now = seed.gossip, time.monotonic()
        expected = {"seed": Expected("seed", now - 60, now + due_in, "key")}
        monkeypatch.setattr(one.agent.lan.absences, "expected", lambda: expected)
        if not is_refused:
            await seed.agent.lan.stop()
        await try_seed(one, address)
        seen = await overview(one)
        assert (seen["State"], "is missing" in seen["Reason"]) == (state, False)
