"""Who counts for a newcomer's `deliver` and `keys.rotate`: suspects do, killed siblings do not."""

import asyncio

import pytest

from gossip import MemberFailed, MemberStatus, Workers
from gossip.joining.workers import FAILURE_SHOWN
from tests.support.machines import machines, until

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]

KEY, NEW_KEY = b"k" * 32, b"n" * 32
KEYED = {"keys": [KEY]}
HOST = "10.9.0.1"
PORTS = range(17950, 17954)


@pytest.fixture
async def pool():
    async with machines() as pool:
        for name in "abc":
            await pool.start(name, settings=KEYED)
        await pool.settle()
        yield pool


async def rotate(pool, name, **options):
    """Return the problem of a rotation's last step."""
    with pool.loop.on_machine(pool.machine(name)):
        steps = [step async for step in pool[name].keys.rotate(NEW_KEY, **options)]
    return steps[-1].problem


def start_run(pool, name, handler=None, *, host=HOST):
    return pool.start(name, handler, settings=KEYED | {"bind": host}, workers=Workers(PORTS))


async def join_beside_a_suspect(pool):
    pool.loop.network.partition("cut", [["c"]])
    await until(lambda: pool["a"].internals.suspects("c"))
    job = await pool.start("job", settings=KEYED)
    assert job.member("c") is None


async def test_a_member_that_is_suspected_at_the_join_is_silent(pool):
    await join_beside_a_suspect(pool)
    receipts = await pool.call("job", "deliver", "deploy", timeout=1)
    assert (receipts.complete, receipts.members["c"].state) == (False, "silent")


async def test_a_suspect_that_refutes_gives_its_receipt(pool):
    await join_beside_a_suspect(pool)
    delivery = pool.call("job", "deliver", "deploy")
    await asyncio.sleep(0.1)
    pool.loop.network.mend()
    receipts = await delivery
    assert (receipts.complete, receipts.members["c"].state) == (True, "received")


@pytest.mark.parametrize("ignore_failed", [False, True])
async def test_a_rotation_stops_for_a_member_that_is_suspected_at_the_join(pool, ignore_failed):
    await join_beside_a_suspect(pool)
    problem = await rotate(pool, "job", ignore_failed=ignore_failed)
    assert problem.startswith("c is suspected")
    assert pool["a"].gossip_keys()[0] == KEY

    pool.loop.network.mend()
    await until(lambda: pool["job"].count(MemberStatus.ALIVE) == 4)
    assert await rotate(pool, "job") == ""
    assert list(pool["c"].gossip_keys()) == [NEW_KEY]


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize("caller", ["job", "a"])
async def test_a_suspect_no_longer_counts_once_it_is_forced_to_leave(pool, caller, prune):
    await join_beside_a_suspect(pool)
    await pool.call(caller, "force_leave", "c", prune=prune)
    await until(lambda: pool["job"].leave_announced("c"), within=1)
    receipts = await pool.call("job", "deliver", "deploy")
    assert (receipts.complete, sorted(receipts.members)) == (True, ["a", "b", "job"])
    assert await rotate(pool, "job") == ""


STAGES = {
    "unnoticed": lambda _seed: True,
    "suspected": lambda seed: seed.internals.suspects("killed"),
    "just failed": lambda seed: seed.count(MemberStatus.FAILED),
    "long failed": lambda seed: seed.gone_for("killed") > 6 * FAILURE_SHOWN,
}


async def kill_a_run(pool, stage, *, is_port_reused=True):
    if not is_port_reused:
        await start_run(pool, "first")
    await start_run(pool, "killed")
    if not is_port_reused:
        await pool.call("first", "close")
    await asyncio.sleep(3)
    await pool.machine("killed").kill()
    await until(lambda: STAGES[stage](pool["a"]))


@pytest.mark.parametrize("is_port_reused", [True, False])
@pytest.mark.parametrize("stage", STAGES)
async def test_a_killed_run_fails_no_later_delivery(pool, stage, is_port_reused):
    await kill_a_run(pool, stage, is_port_reused=is_port_reused)
    await start_run(pool, "job")
    receipts = await pool.call("job", "deliver", "deploy")
    assert (receipts.complete, sorted(receipts.members)) == (True, ["a", "b", "c", "job"])


@pytest.mark.parametrize("stage", STAGES)
async def test_a_killed_run_fails_neither_of_two_runs_that_start_together(pool, stage):
    await kill_a_run(pool, stage)

    async def job(name):
        await start_run(pool, name)
        return await pool.call(name, "deliver", "deploy")

    for receipts in await asyncio.gather(job("one"), job("two")):
        assert receipts.complete


@pytest.mark.parametrize("stage", STAGES)
async def test_a_killed_run_fails_no_run_while_its_successor_leaves(pool, stage):
    await kill_a_run(pool, stage)
    await start_run(pool, "successor")
    closing = pool.call("successor", "close")
    await until(lambda: pool["a"].member("successor").status is MemberStatus.LEFT)

    await start_run(pool, "job")
    receipts = await pool.call("job", "deliver", "deploy")

    assert pool["job"].local_address != pool["successor"].local_address
    assert (receipts.complete, sorted(receipts.members)) == (True, ["a", "b", "c", "job"])
    await closing


@pytest.mark.parametrize("stage", STAGES)
async def test_a_killed_run_fails_no_later_rotation(pool, stage):
    await kill_a_run(pool, stage)
    await start_run(pool, "job")
    assert await rotate(pool, "job") == ""


async def test_only_a_run_on_its_host_removes_a_killed_run_for_all(pool):
    await kill_a_run(pool, "long failed")
    await start_run(pool, "remote", host="10.9.0.2")
    assert (await pool.call("remote", "deliver", "deploy")).members["killed"].state == "down"

    await start_run(pool, "job")
    await pool.call("job", "deliver", "deploy")
    await pool.call("job", "close")

    await until(lambda: pool["remote"].member("killed").status is MemberStatus.LEFT, within=1)
    assert (await pool.call("remote", "deliver", "deploy")).complete


async def test_an_omitted_run_is_still_reported_as_failed(pool):
    failures = pool["a"].subscribe(kinds=(MemberFailed,))
    await kill_a_run(pool, "unnoticed")
    await start_run(pool, "job")
    await pool.call("job", "deliver", "deploy")
    assert (await asyncio.wait_for(anext(failures), 60)).member.name == "killed"


@pytest.mark.parametrize("stage", STAGES)
async def test_a_paused_run_counts(pool, stage):
    await start_run(pool, "killed")
    await asyncio.sleep(3)
    pool.machine("killed").pause(600)
    await until(lambda: STAGES[stage](pool["a"]))
    await start_run(pool, "job")
    receipts = await pool.call("job", "deliver", "deploy", timeout=3)
    assert receipts.members["killed"].state in {"silent", "down"}
    assert pool["a"].member("killed").status in {MemberStatus.ALIVE, MemberStatus.FAILED}


async def test_a_failed_member_in_the_range_counts_if_it_is_no_worker(pool):
    await pool.start("killed", settings=KEYED | {"bind": HOST, "port": PORTS[-1]})
    await pool.machine("killed").kill()
    await until(lambda: STAGES["long failed"](pool["a"]))
    await start_run(pool, "job")
    await asyncio.sleep(5)
    assert (await pool.call("job", "deliver", "deploy")).members["killed"].state == "down"


async def test_a_sibling_that_dies_after_the_firing_counts(pool):
    has_begun = asyncio.Event()

    async def hang(_event):
        has_begun.set()
        await asyncio.Event().wait()

    await start_run(pool, "killed", hang)
    await start_run(pool, "job")
    await pool.settle()
    pool.machine("b").pause(1)  # `retain` then waits, so the collection begins after the death
    delivery = pool.call("job", "deliver", "deploy", timeout=3, handled=True, retain=True)
    await has_begun.wait()
    await pool.machine("killed").kill()
    assert (await delivery).members["killed"].state in {"silent", "down"}
