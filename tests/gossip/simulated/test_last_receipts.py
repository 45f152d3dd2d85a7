"""A member that stops still reports how its handler ended, and nobody waits for a worker's return."""

import asyncio

import pytest

from gossip import Cluster, Config
from gossip.handlers.runner import GRACE
from gossip.serf.event_log.receipts import LAST_PAUSE, WORKER_SILENCE
from tests.gossip.simulated.test_workers import service

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1)]
TIMEOUT = 60


async def sleep_for_the_payload(event):
    await asyncio.sleep(float(event.payload))


async def deliver_and_stop(sender, stop, *, runs, after):
    """Return the states, whether they are complete, and the seconds that the delivery took."""
    clock = asyncio.get_running_loop().time

    async def deliver():
        began = clock()
        receipts = await sender.deliver("flush", str(runs).encode(), TIMEOUT, handled=True)
        states = {name: receipt.state for name, receipt in receipts.members.items()}
        return states, receipts.complete, clock() - began

    delivery = asyncio.create_task(deliver())
    await asyncio.sleep(after)
    await stop()
    return await delivery


@pytest.fixture
def web(gossip_cluster):
    """Return a function that starts the member "web" with a handler."""
    started = []

    async def start(handler=sleep_for_the_payload, **config):
        cluster = Cluster(Config.lan("web", **config))
        cluster.on_event("flush", handler)
        started.append(cluster)
        with gossip_cluster.on("web"):
            await cluster.start()
            await cluster.join([gossip_cluster.address("node1")])
        await gossip_cluster.settled("web")
        return cluster

    yield start
    for cluster in started:
        gossip_cluster.run(cluster.close())


@pytest.mark.parametrize("delay", [0, 1])
@pytest.mark.parametrize(("runs", "after"), [(0.3, 0.31), (1, 1.01), (1.7, 1.71), (4, 0.5)])
async def test_a_member_that_succeeds_and_leaves_is_handled(
    gossip_cluster, web, runs, after, delay
):
    member = await web(leave_propagate_delay=delay)

    async def stop():
        await member.leave()
        await member.close()

    states, is_complete, seconds = await deliver_and_stop(
        gossip_cluster["node1"], stop, runs=runs, after=after
    )

    assert (states["web"], is_complete) == ("handled", True)
    assert seconds < runs + 2 * LAST_PAUSE


async def test_a_member_that_has_left_is_asked_until_it_closes(gossip_cluster, web):
    member = await web()

    states, _, seconds = await deliver_and_stop(
        gossip_cluster["node1"], member.leave, runs=12, after=0.5
    )

    assert (states["web"], seconds < 13) == ("handled", True)


async def test_a_handler_that_fails_while_its_member_leaves_is_failed(gossip_cluster, web, caplog):
    async def fail(event):
        await sleep_for_the_payload(event)
        raise RuntimeError

    member = await web(fail)

    async def stop():
        await member.leave()
        await member.close()

    states, is_complete, seconds = await deliver_and_stop(
        gossip_cluster["node1"], stop, runs=3, after=0.5
    )

    assert (states["web"], is_complete, seconds < 4) == ("failed", False, True)


async def test_nobody_waits_for_a_worker_whose_run_was_cut_short(gossip_cluster):
    async with service(gossip_cluster) as start:
        sender, worker = await start("a"), await start("b", on_flush=sleep_for_the_payload)

        states, is_complete, seconds = await deliver_and_stop(
            sender, worker.close, runs=30, after=0.5
        )

    assert (states, is_complete) == ({"a": "handled", "b": "left"}, False)
    assert seconds < 1.5 + GRACE + WORKER_SILENCE + 3 * LAST_PAUSE


async def test_nobody_waits_for_a_worker_that_is_killed_while_it_leaves(gossip_cluster):
    async with service(gossip_cluster) as start:
        sender, worker = await start("a"), await start("b", on_flush=sleep_for_the_payload)

        async def stop():
            await worker.leave()
            await gossip_cluster.kill("b")

        states, is_complete, seconds = await deliver_and_stop(sender, stop, runs=30, after=0.5)

    assert (states["b"], is_complete, seconds < 5) == ("left", False, True)


@pytest.mark.parametrize("has_the_event", [True, False])
async def test_a_worker_that_leaves_before_its_run_owes_no_receipt(gossip_cluster, has_the_event):
    began = []

    async def flush(event):
        began.append(event.payload)
        await sleep_for_the_payload(event)

    async with service(gossip_cluster) as start:
        sender, worker = await start("a"), await start("b", on_flush=flush)
        if has_the_event:
            await sender.fire("flush", b"2")  # the next event waits behind this one
        else:
            await gossip_cluster.delay(0.2, "b")

        states, is_complete, seconds = await deliver_and_stop(
            sender, worker.close, runs=0, after=0.1
        )

    assert b"0" not in began
    assert (states, is_complete, seconds < 2) == ({"a": "handled"}, True, True)


def own_state(member, sender):
    """Return what a member answers about the sender's last event."""
    subject = (*sender.node.user_events.ordering.last_fired, True)
    return member.node.receipts.own_receipt(subject).state


@pytest.mark.parametrize(("given_up", "state"), [(0, "left"), (1, "missed")])
async def test_a_worker_owes_no_receipt_for_an_event_from_before_its_join(
    gossip_cluster, given_up, state
):
    async with service(gossip_cluster) as start:
        sender = await start("a")
        await sender.fire("flush", b"0")
        worker = await start("b", on_flush=sleep_for_the_payload)
        await asyncio.sleep(10)
        worker.node.stats["events_missed"] = given_up

        assert own_state(worker, sender) == state  # the sender omits a member that answers "left"


@pytest.mark.gossip_cluster(nodes=2)
async def test_any_other_member_has_missed_an_event_from_before_its_join(gossip_cluster, web):
    sender = gossip_cluster["node1"]
    await sender.fire("flush", b"0")
    await asyncio.sleep(10)  # or the event's gossip could reach the new member
    member = await web()
    await asyncio.sleep(10)

    assert own_state(member, sender) == "missed"
