"""A dead service does not pass while the store refuses the writes that say so."""

import asyncio
import json
from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest

from agent.config.schema import Ports
from agent.local.anti_entropy.schedule import Syncer
from agent.model.entries import Status
from tests.agent.leadership.test_overlay import PASSING, after, datacenter, full_disk
from tests.agent.leadership.test_returns import SHOP
from tests.support.agents import eventually, running
from tests.support.forwarding import join, server

pytestmark = [pytest.mark.virtual_time, pytest.mark.slow]

FAIL, PASS = "/v1/agent/check/fail/service:shop", "/v1/agent/check/pass/service:shop"


async def test_queries_wake_when_the_application_dies_and_when_it_recovers():
    paths = ("service/shop", "checks/shop", "node/two", "state/critical", "state/passing")
    targets = [PASSING, *(f"/v1/health/{path}" for path in paths)]

    async def wakes(answers, change):
        waiting = [
            asyncio.create_task(after(one, *pair)) for pair in zip(targets, answers, strict=True)
        ]
        await two.put(change)
        return await asyncio.wait_for(asyncio.gather(*waiting), 1)

    async with datacenter() as (one, two):
        alive = [await one.get(target) for target in targets]
        with full_disk(one):
            dead = await wakes(alive, FAIL)
            assert dead[0].json == []
            assert all(b'"critical"' in answer.body for answer in dead[1:-1])
            assert b"service:shop" not in dead[-1].body
            back = await wakes(dead, PASS)
        assert [answer.body for answer in back] == [answer.body for answer in alive]


async def test_the_status_is_stored_and_ends_its_session_only_when_the_disk_works_again():
    async with datacenter() as (one, two):
        await two.put("/v1/session/create", b'{"Checks": ["service:shop"]}')
        with full_disk(one):
            await two.put(FAIL)
            await asyncio.sleep(35)  # a full sync reads the overlay
            assert (await one.get(PASSING)).json == []
            assert len(one.store.sessions) == 1
        await eventually(lambda: not len(one.store.sessions), within=10)
        assert one.store.catalog.check("two", "service:shop").status is Status.CRITICAL
        assert (await one.get("/v1/health/checks/shop")).json[0]["Notes"] == ""


async def test_a_recovery_that_has_nothing_to_write_counts():
    async with datacenter() as (one, two):
        with full_disk(one):
            await two.put(FAIL)
            dead = await one.get(PASSING)
        await two.put(PASS)
        assert dead.json == []
        assert (await after(one, PASSING, dead)).json


async def test_an_instance_is_out_from_its_deregistration_to_its_next_registration():
    async with datacenter() as (one, two):
        alive = await one.get(PASSING)
        with full_disk(one):
            await two.put("/v1/agent/service/deregister/shop")
            gone = await after(one, PASSING, alive)
            assert gone.json == []
            await two.put("/v1/agent/service/register", SHOP)
            assert (await after(one, PASSING, gone)).body == alive.body


@asynccontextmanager
async def restarted():
    """Yield a leader on a full disk, and the new agent of its overlaid member, yet to join."""
    async with datacenter() as (one, two):
        alive = await one.get(PASSING)
        ports = Ports(http=0, serf_lan=two.agent.cluster.local_address[1])
        with full_disk(one):
            await two.agent.stop()
            assert (await after(one, PASSING, alive)).json == []
            async with running("two", ports=ports) as again:
                yield one, again


@pytest.mark.parametrize("is_registered", [True, False])
async def test_a_machine_that_returns_without_its_application_never_passes(is_registered):
    async with restarted() as (one, two):
        if is_registered:
            await two.put("/v1/agent/service/register", SHOP.replace(b"passing", b"critical"))
        await join(two, one)
        for _ in range(20):
            assert (await one.get(PASSING)).json == []
            await asyncio.sleep(0.1)
        assert (await one.get("/v1/health/node/two")).json[0]["Status"] == "passing"


async def test_the_wait_for_a_silent_agent_ends():
    async def silent(*_):
        await asyncio.Event().wait()

    with patch.object(Syncer, "sync_now", silent):
        async with restarted() as (one, two):
            await two.put("/v1/agent/service/register", SHOP)
            dead = await one.get(PASSING)
            await join(two, one)
            assert (await after(one, PASSING, dead, wait="1s")).json == []
            assert (await after(one, PASSING, dead)).json


def external(status, node_id="11111111-1111-1111-1111-111111111111"):
    check = {"CheckID": "up", "Name": "up", "ServiceID": "shop", "Status": status}
    node = {"Node": "far", "ID": node_id, "Address": "192.0.2.1"}
    return json.dumps({**node, "Service": {"Service": "shop"}, "Check": check}).encode()


async def test_a_write_that_nobody_repeats_is_forgotten_and_a_namesake_does_not_count():
    async with server("one", "dc1", bootstrap=True) as one:
        await one.put("/v1/catalog/register", external("passing"))
        alive = await one.get(PASSING)
        with full_disk(one):
            namesake = external("critical", "22222222-1111-1111-1111-111111111111")
            await one.put("/v1/catalog/register", namesake)
            assert (await one.get(PASSING)).json
            assert (await one.put("/v1/catalog/register", external("critical"))).status == 500
            await asyncio.sleep(200)
            dead = await one.get(PASSING)
            assert dead.json == []
        assert (await after(one, PASSING, dead, wait="20s")).body == alive.body
