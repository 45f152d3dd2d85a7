"""A check with ``alert_only`` is reported, and counts for no deployment. In virtual time."""

import asyncio
import json

import pytest

from agent.config.parse import parse
from agent.daemon.reload import take_over
from agent.decode import Body
from agent.local.files import check_data
from agent.model.definitions import check_definition
from tests.agent.http.api.test_expect_checks import RARELY, confirm, deploy, fleet  # noqa: F401
from tests.support.agents import eventually

# ruff: noqa: F811 - the fixture
pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

GATE = "-healthy=4s -wait=20s"
DONE = "Done: 1 handled."
BLIND = f"{DONE} Warning: without a check, -healthy cannot see the application: w1."


async def last_line(fleet):
    return (await fleet.roll_out(GATE))[1].splitlines()[-1]


async def add_job(fleet, **more):
    """Register a TTL check, which starts as critical."""
    body = json.dumps({"Name": "job", "TTL": "1m", "AlertOnly": True} | more).encode()
    assert (await fleet.agents["w1"].put("/v1/agent/check/register", body)).status == 200


async def test_it_is_critical_and_reported_but_stops_nothing(fleet):
    w1 = fleet.agents["w1"]
    await take_over(w1.agent, w1.agent.config.replace(report_checks=1.0))
    await fleet.register("w1", "app")
    await fleet.register("w1", AlertOnly=True)
    fleet.sicken("w1")
    await eventually(lambda: "w1" in fleet.agents["ci"].agent.unhealthy.names, within=30)

    assert await last_line(fleet) == DONE
    answer, _ = await confirm(fleet)
    assert (answer["Complete"], answer["HasCritical"]) == (True, False)
    assert (await w1.get("/v1/agent/health/service/id/web")).status == 503


async def test_alone_it_confirms_nothing_and_gets_no_extra_run(fleet):
    await fleet.register("w1", Interval=RARELY, AlertOnly=True)

    assert await last_line(fleet) == BLIND
    assert (await confirm(fleet))[0]["Complete"]
    assert not fleet.agents["w1"].agent.local.checks.get("service:web").failed_trials
    assert fleet.agents["w1"].agent.local.checks.get("service:web").last_good_at < 0


async def test_its_recoveries_do_not_start_the_period_again(fleet):
    async def flap():
        while True:
            for step in ("pass", "fail"):
                await fleet.agents["w1"].put(f"/v1/agent/check/{step}/job")
                await asyncio.sleep(1)

    await fleet.register("w1")
    await add_job(fleet)
    async with asyncio.TaskGroup() as tasks:
        flapping = tasks.create_task(flap())
        line = await last_line(fleet)
        flapping.cancel()

    assert line == DONE


async def test_its_removal_is_no_loss(fleet):
    await add_job(fleet)
    await fleet.agents["w1"].put("/v1/agent/check/fail/job")
    fleet.on_deploy["w1"] = lambda: fleet.agents["w1"].put("/v1/agent/check/deregister/job")

    assert await last_line(fleet) == BLIND
    assert not (await confirm(fleet))[0]["HasLost"]


async def test_it_does_not_replace_a_check_that_was_removed_while_critical(fleet):
    async def replace_service():
        await fleet.deregister("w1")
        await fleet.register("w1", ident="web-2", Args=["w1", "well"], AlertOnly=True)

    await fleet.register("w1")
    fleet.sicken("w1")
    await asyncio.sleep(2)
    fleet.on_deploy["w1"] = replace_service

    status, text, _ = await fleet.roll_out(GATE)

    assert (status, "was removed while critical" in text) == (2, True)


async def test_a_registration_keeps_the_key_across_a_restart(fleet):
    await add_job(fleet)
    await fleet.kill("w1")
    await fleet.start("w1")

    assert fleet.agents["w1"].agent.local.checks.get("job").definition.alert_only


async def test_a_reload_sets_and_clears_the_key(fleet):
    agent = fleet.agents["w1"].agent
    await deploy(fleet)
    verdicts = []
    for key in ("", "alert_only=true", "alert_only=false"):
        checks = parse(["-dev", f'-hcl=check {{ name="job" ttl="25h" {key} }}']).checks
        await take_over(agent, agent.config.replace(checks=checks))
        verdicts.append((await confirm(fleet))[0]["Complete"])

    assert verdicts == [False, True, False]


def test_only_a_check_that_has_the_key_stores_it():
    check = check_definition(Body({"Name": "job", "TTL": "1m", "AlertOnly": False}))

    assert "AlertOnly" not in check_data(check)


def test_maintenance_cannot_be_hidden_from_a_rollout():
    check = check_definition(Body({"Name": "m", "Maintenance": True, "AlertOnly": True}))

    assert not check.alert_only
