"""Runs of the guide's script, which are workers, overlap on several machines."""

import asyncio
import logging
from random import Random

import pytest

from gossip import MemberStatus, Workers
from gossip.serf.event_log.receipts import WORKER_SILENCE
from gossip.serf.tags import encode_own_tags
from gossip.wire.messages import Alive, Dead
from gossip.wire.receipt import ReceiptQuestion
from tests.support.machines import machines
from tests.support.rigs import NodeRig, address_of

pytestmark = pytest.mark.slow

WORKERS = Workers(range(17950, 17982))


@pytest.mark.virtual_time
@pytest.mark.parametrize("spread", [1, 0.1, 3])
async def test_runs_that_start_within_moments_are_all_complete(spread):
    dice, ran = Random(spread), []

    async def install(event):
        ran.append(event.payload.decode())

    async def run(pool, name):
        await asyncio.sleep(spread * dice.random())
        await pool.start(name, workers=WORKERS)
        receipts = await pool.call(name, "deliver", "deploy", name.encode(), handled=True)
        await pool.call(name, "close")
        return receipts.reason

    async with machines() as pool:
        for name in ("web-1", "web-2"):
            await pool.start(name, install)
        names = [f"job-{number}" for number in range(20)]
        reasons = await asyncio.gather(*(run(pool, name) for name in names))

        assert reasons == [""] * 20
        assert sorted(ran) == sorted(names * 2)
        assert pool["web-1"].count(MemberStatus.LEFT) == 20


def greetings(*, worker, since_leave):
    """Return whether a newcomer's questions to a silent leaver come with its alive message."""
    rig = NodeRig()
    rig.learn("job", meta=encode_own_tags({}, worker=worker))
    rig.hear(Dead(1, "job", "job"), source=address_of("job"))
    rig.advance(since_leave)
    rig.sent()
    rig.node.ask_receipts((b"series", 1, True), 10, rig.now, on_done=float, asked=["job"])
    return any(isinstance(message, Alive) for message, _ in rig.sent())


def test_only_a_worker_that_has_just_left_gets_the_senders_alive_message():
    """Serf at a leaver's former address would take that message, and merge two pools."""
    assert greetings(worker=True, since_leave=0)
    assert not greetings(worker=True, since_leave=WORKER_SILENCE)
    assert not greetings(worker=False, since_leave=0)


def test_a_worker_that_has_left_does_not_answer_a_stranger():
    rig = NodeRig()
    rig.node.state.worker = True
    rig.node.leave(rig.now)
    rig.sent()

    rig.hear_serf(ReceiptQuestion("stranger", (b"series12", 1, True)))

    assert (rig.sent(), rig.node.stats["receipt_questions_refused"]) == ([], 1)


@pytest.mark.virtual_time
@pytest.mark.parametrize(("stall", "waits"), [(2.5, 1.5), (60, 5)])
async def test_runs_that_meet_each_other_first_wait_for_a_slow_seed(stall, waits):
    async def install(_event):
        pass

    async with machines() as pool:
        await pool.start("web", install)
        pool.machine("web").pause(stall)
        one_host = {"settings": {"bind": "10.9.0.1"}, "workers": WORKERS}
        await asyncio.gather(pool.start("job-1", **one_host), pool.start("job-2", **one_host))
        began = pool.loop.time()

        receipts = await pool.call("job-1", "deliver", "deploy", handled=True)

        assert (receipts.complete, "web" in receipts.members) == (stall < 10, stall < 10)
        assert pool.loop.time() - began == pytest.approx(waits, abs=0.2)


@pytest.mark.virtual_time
async def test_the_wait_for_a_slow_seed_neither_reorders_nor_loses_an_event():
    ran = []

    async def install(event):
        ran.append(event.payload)

    async with machines() as pool:
        await pool.start("web")
        pool.machine("web").pause(5)
        one_host = {"settings": {"bind": "10.9.0.1"}, "workers": WORKERS}
        await asyncio.gather(pool.start("a", **one_host), pool.start("b", install, **one_host))
        delivery = pool.call("a", "deliver", "deploy", b"v1")
        await asyncio.sleep(0.5)
        await pool.call("a", "fire", "deploy", b"v2", coalesce=False)
        await pool.call("a", "close")

        assert (ran, (await delivery).complete) == ([b"v1", b"v2"], False)


@pytest.mark.virtual_time
async def test_runs_that_meet_each_other_first_skip_earlier_events_without_a_warning(caplog):
    caplog.set_level(logging.INFO)
    async with machines() as pool:
        await (await pool.start("web")).fire("yesterday")
        await asyncio.sleep(5)
        one_host = {"settings": {"bind": "10.9.0.1"}, "workers": WORKERS}
        await pool.start("job-1", seeds=None, **one_host)
        await pool.start("job-2", seeds=None, **one_host)
        await pool.call("web", "join", pool["job-1"].local_address)
        await asyncio.sleep(3)

    levels = {one.levelname for one in caplog.records if "skipping events" in one.getMessage()}
    assert levels == {"INFO"}
