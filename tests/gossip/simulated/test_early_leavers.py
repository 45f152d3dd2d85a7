"""A member that was alive at the firing owes a receipt, however soon it leaves."""

import asyncio

import pytest

from gossip import MemberStatus, Workers
from gossip.retained.retained_events import MAX_WAIT
from gossip.serf.status.failures import SharedFailures
from simulations.replay.replay import Replay
from tests.support.machines import machines, slow_disks, until

pytestmark = [pytest.mark.slow, pytest.mark.virtual_time]
WORKERS = Workers(range(7950, 7954))


async def succeed(_event):
    pass


@pytest.fixture
async def pool():
    async with machines() as started:
        yield started


def leaving(pool, *, fails, runs=0.3):
    """Return a handler whose first act is to close its member."""

    async def handler(_event):
        pool.call("leaver", "close")
        await asyncio.sleep(runs)
        if fails:
            raise RuntimeError

    return handler


async def start_three(pool, handler, *, sender=(), **leaver):
    await pool.start("sender", succeed, **dict(sender))
    await pool.start("leaver", handler, **leaver)
    await pool.start("slow", succeed)
    await pool.settle()


async def deliver(pool, **options):
    receipts = await pool.call("sender", "deliver", "deploy", handled=True, **options)
    receipt = receipts.members.get("leaver")
    return receipts.complete, receipt and receipt.state


either_outcome = pytest.mark.parametrize(
    ("fails", "result"), [(True, (False, "failed")), (False, (True, "handled"))]
)


@either_outcome
@pytest.mark.parametrize("workers", [None, WORKERS], ids=["member", "worker"])
@pytest.mark.parametrize("stall", [MAX_WAIT + 0.5, 0])
async def test_a_leaver_has_its_outcome_although_retain_waits(pool, fails, result, workers, stall):
    await start_three(pool, leaving(pool, fails=fails), workers=workers)
    pool.machine("slow").pause(stall)

    assert await deliver(pool, retain=True) == result


@either_outcome
async def test_so_has_one_that_ends_without_a_delay(pool, fails, result):
    settings = {"leave_propagate_delay": 0}
    await start_three(pool, leaving(pool, fails=fails, runs=0), settings=settings)
    pool.machine("slow").pause(MAX_WAIT)

    assert await deliver(pool, retain=True) == result


@either_outcome
async def test_so_has_one_whose_handler_outlasts_the_wait(pool, fails, result):
    await start_three(pool, leaving(pool, fails=fails, runs=4))
    pool.machine("slow").pause(MAX_WAIT)

    assert await deliver(pool, retain=True) == result


@either_outcome
async def test_so_has_one_that_leaves_while_the_senders_disk_writes(pool, tmp_path, fails, result):
    await start_three(pool, leaving(pool, fails=fails), sender={"event_log": tmp_path / "log"})

    with slow_disks(0.2):
        assert await deliver(pool) == result


@pytest.mark.parametrize(("fails", "state"), [(True, "failed"), (False, "handled")])
async def test_so_has_one_while_a_newcomer_fetches_old_failures(pool, monkeypatch, fails, state):
    seed = await pool.start("seed")
    await pool.start("leaver", leaving(pool, fails=fails))
    await pool.start("dead")
    await pool.machine("dead").kill()
    await until(lambda: seed.count(MemberStatus.FAILED))
    await asyncio.sleep(40)
    monkeypatch.setattr(SharedFailures, "_fetched", lambda *_: None)
    await pool.start("sender")

    assert await deliver(pool) == (False, state)


async def test_a_leaver_that_is_killed_in_its_handler_is_left(pool):
    await start_three(pool, leaving(pool, fails=False, runs=60))
    pool.machine("slow").pause(MAX_WAIT)
    delivery = asyncio.create_task(deliver(pool, retain=True, timeout=3))
    await asyncio.sleep(0.5)
    await pool.machine("leaver").kill()

    assert await delivery == (False, "left")


async def test_the_timeout_still_counts_from_the_end_of_the_wait(pool):
    await start_three(pool, leaving(pool, fails=False, runs=4))
    pool.machine("slow").pause(MAX_WAIT)

    assert await deliver(pool, retain=True, timeout=3) == (True, "handled")


# Who stays omitted


@pytest.mark.parametrize("seconds", [0.005, 0.5, 10])
async def test_a_member_that_had_begun_to_leave_is_omitted(pool, seconds):
    await start_three(pool, None)
    pool.call("leaver", "close")
    await asyncio.sleep(seconds)
    pool.machine("slow").pause(MAX_WAIT)

    assert await deliver(pool, retain=True) == (True, None)


async def test_a_member_that_leaves_while_a_large_event_waits_for_its_turn_is_omitted(pool):
    await start_three(pool, None, sender={"settings": {"event_log_size": 4 << 20}})
    await pool.call("sender", "fire", "first", bytes(1 << 20), large=True)
    delivery = asyncio.create_task(deliver(pool, payload=bytes(20_000), large=True))
    await asyncio.sleep(0.5)
    pool.call("leaver", "close")

    assert await delivery == (True, None)


async def test_a_worker_that_leaves_without_beginning_is_omitted(pool):
    await start_three(pool, leaving(pool, fails=False, runs=3), workers=WORKERS)
    pool.machine("slow").pause(MAX_WAIT)
    pool.machine("leaver").delay = 0.1  # its leave crosses the event
    pool.call("leaver", "close")
    await asyncio.sleep(0.05)
    assert pool["sender"].member("leaver").status is MemberStatus.ALIVE

    assert await deliver(pool, retain=True) == (True, None)


# The sender


async def test_a_cancelled_delivery_asks_no_further(pool):
    await start_three(pool, leaving(pool, fails=False, runs=4))
    pool.machine("slow").pause(MAX_WAIT)
    delivery = pool.call("sender", "deliver", "deploy", handled=True, retain=True)
    tallies = pool["sender"].node.receipts.tallies
    await until(lambda: tallies)

    delivery.cancel()
    await asyncio.wait([delivery])

    assert not tallies


async def test_asking_a_leaver_takes_no_slot_from_another_delivery(pool, monkeypatch):
    monkeypatch.setattr("gossip.serf.event_log.receipts.MAX_TALLIES", 2)
    await start_three(pool, leaving(pool, fails=False, runs=4))
    pool.machine("slow").pause(MAX_WAIT)
    first = asyncio.create_task(deliver(pool, retain=True))
    await until(lambda: pool["sender"].node.receipts.tallies)

    await pool.call("sender", "deliver", "other")

    assert await first == (True, "handled")


async def test_the_senders_flight_record_replays_exactly(pool):
    sender = {"settings": {"record_size": 1 << 20}}
    await start_three(pool, leaving(pool, fails=True), sender=sender)
    pool.machine("slow").pause(MAX_WAIT)
    await deliver(pool, retain=True)

    replay = Replay(await pool["sender"].record(), {})
    replay.run()

    assert replay.difference is None
