"""``?expect=`` awaits results from after the handler, and names lost checks. In virtual time."""

import asyncio
import json
from contextlib import AsyncExitStack

import pytest

from agent.config.http_tokens import HttpToken
from tests.agent.commands.test_rollout_health import Fleet
from tests.support.firing import fire
from tests.support.forwarding import two_datacenters
from tests.support.handlers import handling

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

RARELY = "1000h"
READER = HttpToken(
    "reader", "r" * 32, 'event "deploy" { policy = "read" } node "" { policy = "read" }'
)
WRITER = HttpToken("writer", "w" * 32, 'event "deploy" { policy = "write" }')


@pytest.fixture
async def fleet(tmp_path, monkeypatch):
    async with AsyncExitStack() as stack:
        fleet = Fleet(stack, tmp_path)
        monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
        monkeypatch.setattr("agent.check_runners.script.run_program", fleet.check)
        await fleet.start("ci", http_tokens=(READER, WRITER))
        await fleet.start("w1")
        yield fleet


async def deploy(fleet):
    await fire(fleet.agents["ci"], "deploy?member=w1&receipts=handled", b"v2")


async def last_runs(agent, target):
    return (await agent.ask("GET", f"/v1/event/receipts/{target}", seconds=30)).json


async def confirm(fleet, query=""):
    """Return the answer, and the seconds that it took."""
    clock = asyncio.get_running_loop().time
    began = clock()
    answer = await last_runs(fleet.agents["ci"], f"deploy?where=app=w&expect=v2{query}")
    return answer, clock() - began


async def test_a_slow_start_is_confirmed_at_its_first_good_result(fleet):
    await fleet.register("w1", Interval=RARELY, Status="critical")
    fleet.sicken("w1", lasting=6)
    await deploy(fleet)

    answer, seconds = await confirm(fleet)

    assert (answer["Complete"], answer["HasLost"]) == (True, False)
    assert 5 < seconds < 9


async def test_a_check_that_needs_several_good_results_gets_them(fleet):
    await fleet.register("w1", Interval=RARELY, SuccessBeforePassing=3)
    fleet.sicken("w1", lasting=4)
    await deploy(fleet)

    answer, _ = await confirm(fleet)

    assert answer["Complete"]


async def test_extra_runs_do_not_use_up_the_failures_that_ride_out_a_restart(fleet):
    await fleet.register("w1", Interval=RARELY, FailuresBeforeCritical=3)
    fleet.sicken("w1", lasting=8)
    await deploy(fleet)

    answer, seconds = await confirm(fleet)

    assert (answer["Complete"], seconds > 7) == (True, True)
    assert fleet.agents["w1"].agent.local.checks.recovered is None


async def test_extra_runs_do_not_put_off_the_regular_ones(fleet):
    await fleet.register("w1", Interval="4s", FailuresBeforeCritical=3)
    fleet.sicken("w1")
    await deploy(fleet)

    answer, _ = await confirm(fleet)

    assert answer["HasCritical"]


async def test_a_broken_application_is_awaited_until_15_s_after_the_handler(fleet):
    await fleet.register("w1", Interval=RARELY)
    fleet.sicken("w1")
    await deploy(fleet)
    await asyncio.sleep(5)

    answer, seconds = await confirm(fleet)
    _, seconds_later = await confirm(fleet)

    assert answer["Members"]["w1"]["Problem"] == 'check "service:web" failed its extra runs'
    assert seconds == pytest.approx(10, abs=1)
    assert seconds_later < 1


async def test_an_old_status_confirms_nothing_to_a_client_that_may_not_have_checks_run(fleet):
    await fleet.register("w1", Interval=RARELY)
    await deploy(fleet)

    old, _ = await confirm(fleet, f"&token={READER.secret}")
    fresh, _ = await confirm(fleet)
    later, _ = await confirm(fleet, f"&token={READER.secret}")

    assert not old["Complete"]
    assert "this client may not have it run" in old["Members"]["w1"]["Problem"]
    assert "Unchecked" not in fresh["Members"]["w1"]
    assert (fresh["Complete"], later["Complete"]) == (True, True)


async def test_a_failure_after_a_good_result_is_not_awaited(fleet):
    await fleet.register("w1")
    await deploy(fleet)
    fleet.sicken("w1", after=3, lasting=5)
    await asyncio.sleep(5)

    answer, seconds = await confirm(fleet)

    assert (answer["Complete"], seconds < 0.5) == (False, True)


@pytest.mark.parametrize("status", ["passing", "critical"])
async def test_a_ttl_check_is_not_awaited(fleet, status):
    check = json.dumps({"Name": "job", "TTL": "1m", "Status": status}).encode()
    await fleet.agents["w1"].put("/v1/agent/check/register", check)
    await deploy(fleet)

    answer, seconds = await confirm(fleet)

    assert (answer["Complete"], seconds < 0.5) == (status == "passing", True)


async def test_only_a_token_that_may_fire_the_event_runs_checks(fleet):
    await fleet.register("w1", Interval=RARELY, Status="critical")
    await deploy(fleet)

    by_reader, _ = await confirm(fleet, f"&token={READER.secret}")
    by_writer, _ = await confirm(fleet, f"&token={WRITER.secret}")

    assert (by_reader["HasCritical"], by_writer["HasCritical"]) == (True, False)


async def test_a_forwarded_request_outlasts_the_wait(monkeypatch):
    fleet = Fleet(None, None)
    monkeypatch.setattr("agent.watches.script.run_program", fleet.handle)
    monkeypatch.setattr("agent.check_runners.script.run_program", fleet.check)
    async with (
        two_datacenters(enable_script_checks=True) as (there, *_, here),
        handling(there, "latest:deploy=true"),
    ):
        fleet.agents["w1"] = there
        fleet.sicken("w1")
        await fleet.register("w1")
        await fire(there, "deploy?receipts=handled", b"v2")

        assert (await last_runs(here, "deploy?dc=dc1&expect=v2"))["HasCritical"]


async def test_a_check_that_is_removed_while_critical_counts_but_may_be_concealed(fleet):
    await fleet.register("w1")
    await deploy(fleet)
    fleet.sicken("w1")
    await asyncio.sleep(3)
    await fleet.deregister("w1")

    answer, _ = await confirm(fleet)
    concealed, _ = await confirm(fleet, f"&token={READER.secret}")

    assert (answer["Complete"], answer["HasCritical"], answer["HasLost"]) == (False, False, False)
    assert 'check "service:web" was removed while critical' in answer["Members"]["w1"]["Problem"]
    assert (concealed["Complete"], "service:web" in str(concealed)) == (False, False)


async def test_a_good_check_that_is_lost_is_named_and_does_not_count(fleet):
    await fleet.register("w1")
    await deploy(fleet)
    await asyncio.sleep(3)
    await fleet.deregister("w1")

    answer, _ = await confirm(fleet)
    concealed, _ = await confirm(fleet, f"&token={READER.secret}")

    assert (answer["Complete"], answer["HasCritical"]) == (True, False)
    assert answer["Members"]["w1"]["Lost"] == 'check "service:web" was removed'
    assert (concealed["HasLost"], "service:web" in str(concealed)) == (True, False)
