"""Changes of the pool right after a join, or right before a close."""

import asyncio

import pytest

from gossip import Cluster, Config, MemberStatus
from gossip.serf.user_events.last_changes import RECENT_CHANGE, STATE_WAIT
from tests.gossip.short_lives.play import KEY, drop_connections, until

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]


@pytest.fixture
async def pair():
    """A job that has not joined yet, and a resident that lists `dead` as failed."""
    loop = asyncio.get_running_loop()
    resident, dead, job = (
        Cluster(Config.lan(name, keys=[KEY])) for name in ("resident", "dead", "job")
    )
    async with resident, dead, job:
        await dead.join(resident.local_address)
        await loop.machine_called("dead").kill()
        await until(lambda: resident.count(MemberStatus.FAILED))
        await asyncio.sleep(60)  # the gossip about it ends
        yield job, resident


async def test_a_force_leave_right_after_the_join_finds_the_failed_member(pair):
    job, resident = pair
    await job.join(resident.local_address)
    assert await job.force_leave("dead") is MemberStatus.LEFT


async def test_a_rotation_stops_while_the_old_failures_are_unknown(pair):
    job, resident = pair
    drop_connections(asyncio.get_running_loop(), lambda *_: job.internals.has_joined)
    await job.join(resident.local_address)
    steps = [step async for step in job.keys.rotate(bytes(32))]
    assert steps[-1].problem == (
        "the members that failed before the join are not known yet: rotate again later"
    )
    assert resident.gossip_keys()[0] == KEY


@pytest.mark.parametrize(("age", "wait"), [(0, STATE_WAIT), (RECENT_CHANGE, 0)])
async def test_a_member_that_is_cut_off_waits_briefly_and_only_for_recent_tags(pair, age, wait):
    job, resident = pair
    loop = asyncio.get_running_loop()
    await job.join(resident.local_address)
    await job.set_tags({"state": "done"})
    await asyncio.sleep(age)
    loop.network.partition("cut", [["job"]])
    began = loop.time()
    await job.close()
    assert loop.time() - began == pytest.approx(wait, abs=0.05)


async def test_forget_warns_if_the_retained_events_cannot_be_fetched(pair, caplog):
    job, resident = pair
    await resident.fire("deploy", retain=True)
    drop_connections(asyncio.get_running_loop(), lambda *_: job.internals.has_joined)
    await job.join(resident.local_address)
    assert not await job.forget("deploy")
    assert "could not be fetched, so nothing is forgotten name=deploy" in caplog.text
