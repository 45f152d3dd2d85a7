"""A member that returns passes only after its agent has synced, and no wait for that is endless."""

import asyncio
import json
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from agent.config.schema import Ports
from agent.leadership.reconcile import Reconciler
from agent.local.anti_entropy.catalogs import CatalogRefusedError, NobodyError
from agent.model.entries import CheckEntry, NodeEntry, Registration, Status
from gossip.errors import AskTimeoutError, AskUnsupportedError, NoHandlerError
from tests.agent.leadership.test_reconcile import FakePool, catalog, failed, follow, member
from tests.agent.local import test_anti_entropy_schedule as schedule
from tests.support.agents import HASTY, eventually, running
from tests.support.forwarding import join, server

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

SHOP = json.dumps({"Name": "shop", "Check": {"TTL": "1h", "Status": "passing"}}).encode()


def passes(store, node):
    check = store.catalog.check(node, "serfHealth")
    return check is not None and check.status is Status.PASSING


@asynccontextmanager
async def after_a_crash():
    """Yield a leader whose member `two` has failed while its service passed."""
    async with server("one", "dc1", bootstrap=True, pool=HASTY) as one:
        async with running("two") as two:
            await join(two, one)
            await two.put("/v1/agent/service/register", SHOP)
            await eventually(lambda: one.store.catalog.check("two", "service:shop"))
            await eventually(lambda: passes(one.store, "two"))
            port = two.agent.cluster.local_address[1]
            ports = Ports(http=0, serf_lan=port)
        await eventually(lambda: not passes(one.store, "two"), within=30)
        yield one, ports


async def test_a_machine_that_returns_before_its_application_never_passes():
    async with after_a_crash() as (one, ports), running("two", ports=ports) as two:
        await two.put("/v1/agent/service/register", SHOP.replace(b"passing", b"critical"))
        target = "/v1/health/service/shop?passing"
        index = (await one.get(target)).index
        watcher = asyncio.create_task(one.get(f"{target}&index={index}"))
        began = schedule.now()

        await join(two, one)

        assert (await watcher).json == []
        await eventually(lambda: passes(one.store, "two"))
        assert schedule.now() - began < 1
        assert (await one.get(target)).json == []


async def test_a_returning_agent_gets_a_session_at_once():
    async with after_a_crash() as (one, ports), running("two", ports=ports) as two:
        await join(two, one)
        began = schedule.now()
        assert (await two.put("/v1/session/create")).status == 200
        assert schedule.now() - began < 1


async def test_a_session_of_a_dead_node_is_refused_at_once():
    async with after_a_crash() as (one, _):
        began = schedule.now()
        assert (await one.put("/v1/session/create", b'{"Node": "two"}')).status == 500
        assert schedule.now() - began < 0.1


# The leader's side


@asynccontextmanager
async def returning(count, answer, status=Status.PASSING):
    """Let `count` members return to a leader. Yield a function that names those which pass."""
    names = [f"n{number}" for number in range(count)]
    pool = FakePool(*map(member, names))
    pool.internals = SimpleNamespace(reports=SimpleNamespace(call=lambda name, *_: answer(name)))
    async with catalog() as store:

        async def fail(name):
            check = CheckEntry(node=name, check_id="app", name="app", status=status)
            node = NodeEntry(node=name, address="10.0.0.1")
            await store.register(Registration(node=node, checks=(check,)))
            await follow(store, failed(name))

        await asyncio.gather(*map(fail, names))
        task = asyncio.create_task(Reconciler(pool, store, "dc1", is_isolated=bool).run())
        try:
            yield lambda: {name for name in names if passes(store, name)}
        finally:
            task.cancel()
            await asyncio.wait([task])


@pytest.mark.parametrize("error", [AskUnsupportedError, NoHandlerError], ids=["consul", "ours"])
async def test_a_member_that_does_not_know_the_call_passes_at_once(error):
    async def answer(_name):
        raise error("no")

    async with returning(1, answer) as passing:
        await eventually(passing, within=0.1)


async def test_a_member_whose_checks_are_all_critical_is_not_asked():
    async with returning(1, pytest.fail, Status.CRITICAL) as passing:
        await eventually(passing, within=0.1)


async def test_a_thousand_agents_sync_a_few_at_a_time_and_none_passes_before():
    syncing, synced, most = set(), set(), 0

    async def answer(name):
        nonlocal most
        syncing.add(name)
        most = max(most, len(syncing))
        await asyncio.sleep(0.15)
        syncing.remove(name)
        synced.add(name)

    async with returning(1000, answer) as passing:
        for _ in range(12):
            await asyncio.sleep(1)
            assert passing() <= synced
        assert (len(passing()), most) == (1000, 16)


async def test_l11_silent_members_pass_within_20_s_however_many_they_are():
    async def answer(_name):
        await asyncio.sleep(3)
        raise AskTimeoutError("silent")

    async with returning(200, answer) as passing:
        await asyncio.sleep(2.9)
        assert not passing()
        await eventually(lambda: len(passing()) == 200, within=14, every=1)


# The agent's side


async def test_calls_cost_nothing_while_the_catalog_is_current():
    async with schedule.running(rig := schedule.Rig()) as stored:
        for _ in range(10):
            await rig.sync.sync_now(None)
        assert len(stored.reads) == 1


async def test_a_flood_of_calls_causes_one_full_sync_in_three_seconds():
    async with schedule.running(rig := schedule.Rig()) as stored:
        stored.broken = NobodyError("no server")
        await rig.service()
        stored.reads.clear()
        async with asyncio.TaskGroup() as calls:
            for _ in range(55):
                calls.create_task(rig.sync.sync_now(None))
                await asyncio.sleep(0.1)
        assert len(stored.reads) == 2


async def test_a_write_that_was_refused_during_the_absence_is_repeated_before_the_answer():
    async with schedule.running(rig := schedule.Rig()) as stored:
        await rig.check(Status="passing")
        await schedule.moment()
        stored.refuses["mem"] = CatalogRefusedError("no leader", passing=True)
        rig.says("down")
        await schedule.moment()
        stored.refuses.clear()

        await rig.sync.sync_now(None)

        assert stored.checks["mem"].status is Status.CRITICAL
