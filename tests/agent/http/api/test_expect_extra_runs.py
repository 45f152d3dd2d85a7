"""The extra runs of ``?expect=`` decide its verdict, and touch nothing else. In virtual time."""

import asyncio
import json

import pytest

from tests.agent.http.api.test_expect_checks import (
    RARELY,
    READER,
    confirm,
    deploy,
    fleet,  # noqa: F401 - a fixture
    last_runs,
)
from tests.support.agents import eventually
from tests.support.forwarding import join

# ruff: noqa: F811 - the fixture
pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

FAILED_ITS_RUNS = 'check "service:web" failed its extra runs'


async def status_of_web(fleet):
    return (await fleet.agents["w1"].get("/v1/agent/checks")).json["service:web"]["Status"]


def lacks_only_a_run(answer):
    """Whether no check is critical, and only one that the reader may not have run is in the way."""
    problem = answer["Members"]["w1"]["Problem"]
    return not answer["HasCritical"] and "this client may not have it run" in problem


async def broken_deployment(fleet, lasting=9999.0, **check):
    """Return the answer of the job's ``?expect=``, for an application that its handler stops."""
    await fleet.register("w1", Interval=RARELY, **check)
    fleet.sicken("w1", lasting=lasting)
    await deploy(fleet)
    answer, _ = await confirm(fleet)
    return answer


@pytest.mark.parametrize(("restart", "is_confirmed"), [(6, True), (20, False)])
async def test_a_lock_keeps_its_holder(fleet, leader, restart, is_confirmed):
    w1 = fleet.agents["w1"]
    await join(w1, leader)
    await fleet.register("w1", Interval=RARELY)
    await eventually(lambda: leader.store.catalog.check("w1", "service:web"), within=60)
    session = (await w1.put("/v1/session/create", b'{"Checks": ["service:web"]}')).json["ID"]
    assert (await w1.put(f"/v1/kv/lock?acquire={session}")).json

    answer = await broken_deployment(fleet, lasting=restart)
    await asyncio.sleep(10)

    assert answer["Complete"] == is_confirmed
    assert leader.store.keys.get("lock").session == session


@pytest.mark.parametrize(("start", "is_confirmed_later"), [(20, True), (9999, False)])
async def test_a_service_is_not_reaped(fleet, start, is_confirmed_later):
    answer = await broken_deployment(fleet, lasting=start, DeregisterCriticalServiceAfter="1m")
    await asyncio.sleep(100)

    assert (answer["Complete"], answer["HasCritical"]) == (False, True)
    assert await status_of_web(fleet) == "passing"
    assert (await confirm(fleet))[0]["Complete"] == is_confirmed_later


async def test_only_an_expectation_counts_the_failure(fleet):
    member = (await broken_deployment(fleet))["Members"]["w1"]
    plain = await last_runs(fleet.agents["ci"], "deploy?where=app=w")

    assert (member["Critical"], member["OnlyExtraRuns"]) == (FAILED_ITS_RUNS, True)
    assert (plain["Complete"], plain["HasCritical"]) == (True, False)


async def test_a_check_that_is_critical_anyway_is_called_so(fleet):
    member = (await broken_deployment(fleet, Status="critical"))["Members"]["w1"]

    assert member["Critical"] == 'check "service:web" is critical'
    assert "OnlyExtraRuns" not in member


async def test_the_failure_outlasts_a_new_definition_of_the_check(fleet):
    await broken_deployment(fleet)
    await fleet.register("w1", Interval="999h")  # as a reload does

    answer, _ = await confirm(fleet, f"&token={READER.secret}")

    assert not answer["Complete"]


async def test_the_failure_counts_until_enough_good_results(fleet):
    await broken_deployment(fleet, lasting=16, SuccessBeforePassing=2)
    verdicts = []
    for _ in range(2):  # so late, each request makes one run
        await asyncio.sleep(5)
        verdicts.append((await confirm(fleet))[0]["Complete"])

    assert verdicts == [False, True]


async def test_a_rollout_does_not_pass_a_dead_service_that_is_then_removed(fleet, monkeypatch):
    await broken_deployment(fleet)
    # The rollout's own run of the check has no result yet when the handler removes it.
    monkeypatch.setattr(
        "agent.check_runners.script.run_program", lambda *_, **__: asyncio.sleep(9, 2)
    )
    fleet.on_deploy["w1"] = lambda: fleet.deregister("w1")

    status, text, _ = await fleet.roll_out("-healthy=4s -wait=20s")

    assert status == 2
    assert f"{FAILED_ITS_RUNS}, and was removed" in text


async def test_with_a_threshold_the_member_passes_and_its_failed_runs_are_counted(fleet):
    first = await broken_deployment(fleet, FailuresBeforeCritical=3)
    await deploy(fleet)
    without_runs, _ = await confirm(fleet, f"&token={READER.secret}")

    assert first["Complete"]
    assert 10 <= first["Members"]["w1"]["FailedRuns"] <= 15
    assert "FailedRuns" not in without_runs["Members"]["w1"]  # those were of the earlier handler


@pytest.mark.parametrize("status", ["passing", "critical"])
async def test_a_result_that_cannot_come_is_not_awaited(fleet, status):
    await fleet.register("w1", Interval=RARELY, Status=status)
    await deploy(fleet)

    answer, seconds = await confirm(fleet, f"&token={READER.secret}")

    assert (answer["Complete"], seconds < 0.5) == (False, True)
    assert lacks_only_a_run(answer) == (status == "passing")


async def test_beside_such_a_check_a_regular_run_that_is_due_in_time_is_awaited(fleet):
    await fleet.register("w1", Interval="4s", Status="critical")
    await fleet.register("w1", "certificate", Interval=RARELY)
    fleet.sicken("w1", lasting=5)
    await deploy(fleet)

    answer, seconds = await confirm(fleet, f"&token={READER.secret}")

    assert lacks_only_a_run(answer)
    assert 4 < seconds < 10


async def test_beside_such_a_check_a_heartbeat_still_has_time_to_return(fleet):
    w1 = fleet.agents["w1"]
    await fleet.register("w1", "certificate", Interval=RARELY)
    await w1.put("/v1/agent/check/register", b'{"Name": "beat", "TTL": "1m"}')
    await deploy(fleet)

    async def beat():
        await asyncio.sleep(4)
        await w1.put("/v1/agent/check/pass/beat")

    (answer, seconds), _ = await asyncio.gather(confirm(fleet, f"&token={READER.secret}"), beat())

    assert (lacks_only_a_run(answer), seconds < 6) == (True, True)


async def maintain(fleet, what):
    await fleet.register("w1")
    await deploy(fleet)
    assert (await fleet.agents["w1"].put(f"/v1/agent/{what}?enable=true")).status == 200


async def add_alias(fleet, service):
    check = json.dumps({"Name": "alias", "AliasService": service}).encode()
    assert (await fleet.agents["w1"].put("/v1/agent/check/register", check)).status == 200
    await asyncio.sleep(1)


@pytest.mark.parametrize("what", ["maintenance", "service/maintenance/web"])
async def test_maintenance_is_excused_on_request_with_the_aliases_that_repeat_it(fleet, what):
    await maintain(fleet, what)
    await add_alias(fleet, "web")

    strict, _ = await confirm(fleet, "&allow-maintenance=false")
    excusing, _ = await confirm(fleet, "&allow-maintenance")

    assert (strict["Complete"], strict["Members"]["w1"]["Maintenance"]) == (False, True)
    assert (excusing["Complete"], excusing["Members"]["w1"]["Maintenance"]) == (True, True)


async def test_maintenance_that_was_registered_by_hand_is_excused_too(fleet):
    await fleet.register("w1")
    await deploy(fleet)
    check = {"ID": "_node_maintenance", "Name": "work", "TTL": "1h", "Status": "critical"}
    await fleet.agents["w1"].put("/v1/agent/check/register", json.dumps(check).encode())

    strict, _ = await confirm(fleet)
    excusing, _ = await confirm(fleet, "&allow-maintenance")

    assert (strict["Complete"], excusing["Complete"]) == (False, True)


async def test_a_dead_application_is_not_excused_even_behind_many_maintenances(fleet):
    await maintain(fleet, "maintenance")
    for number in range(9):  # more than a report names
        await fleet.register("w1", f"other-{number}")
        await fleet.agents["w1"].put(f"/v1/agent/service/maintenance/other-{number}?enable=true")
    fleet.sicken("w1")
    await asyncio.sleep(2)

    answer, _ = await confirm(fleet, "&allow-maintenance")

    assert answer["Members"]["w1"]["Problem"] == 'check "service:web" is critical'


async def test_neither_is_a_missing_service_nor_another_payload(fleet):
    await maintain(fleet, "maintenance")
    other = await last_runs(fleet.agents["ci"], "deploy?where=app=w&expect=v3&allow-maintenance")
    await add_alias(fleet, "gone")

    answer, _ = await confirm(fleet, "&allow-maintenance")

    assert other["Members"]["w1"]["Problem"] == 'it ran "v2", not "v3"'
    assert answer["Members"]["w1"]["Problem"] == 'check "alias" is critical'
