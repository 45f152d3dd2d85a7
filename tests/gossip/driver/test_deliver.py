"""`Cluster.deliver` and large events."""

import asyncio
import pickle

import pytest

from gossip import Cluster, Config, LimitError, Receipt, ReceiptState, SyncCluster, UserEvent
from simulations.fixture.base import Options
from simulations.fixture.virtual import VirtualCluster
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.slow

MIB = 1 << 20


def in_pool(test, nodes=4):
    async def run():
        pool = VirtualCluster(Options(nodes=nodes), asyncio.get_running_loop())
        await pool.start()
        try:
            await test(pool)
        finally:
            await pool.close()

    in_virtual_time(run())


def test_receipts_name_the_members_that_lack_the_event():
    async def test(pool):
        assert (await pool["node1"].deliver("x")).complete
        await pool.leave("node4")
        await pool.pause("node3")

        early, late = (
            await pool["node1"].deliver("x", timeout=1),
            await pool["node1"].deliver("x", b"", 60),
        )

        assert not early.complete
        assert early.members == {
            "node1": Receipt(ReceiptState.RECEIVED),
            "node2": ("received", None),
            "node3": ("silent", None),
        }
        assert late.members["node3"].state is ReceiptState.DOWN

    in_pool(test)


def test_deliver_coalesces_only_when_asked_and_can_wait_for_handlers():
    with SyncCluster(Config.local("one", bind="127.0.0.1", port=0)) as one:
        events = one.subscribe(kinds=(UserEvent,))
        plain, handled = one.deliver("x"), one.deliver("x", handled=True, coalesce=True)
        one.call(lambda cluster: cluster.deliver("x"))

        assert [events.get(timeout=10).coalesce for _ in range(3)] == [False, True, False]
    assert (plain.complete, plain.reason) == (True, "")
    assert (handled.complete, handled.reason) == (False, "no member has a handler for this event")


def test_a_receipt_with_standard_error_is_still_a_pair():
    receipt = pickle.loads(pickle.dumps(Receipt(ReceiptState.FAILED, 3, "no space")))  # noqa: S301 - our own bytes
    state, status = receipt

    assert (state, status, receipt.stderr) == ("failed", 3, "no space")
    assert {receipt} == {Receipt(ReceiptState.FAILED, 3)}


def test_cancelling_or_closing_ends_the_wait():
    async def test(pool):
        await pool.pause("node2")
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(pool["node1"].deliver("x"), 0.1)
        assert not pool["node1"].node.receipts.tallies

        waiting = asyncio.create_task(pool["node1"].deliver("x"))
        await asyncio.sleep(0.1)
        await pool["node1"].close()
        assert not (await asyncio.wait_for(waiting, 0.1)).complete

    in_pool(test)


def test_large_events_that_together_exceed_the_log_all_arrive():
    async def test(pool):
        for number in range(20):
            await pool["node1"].fire(str(number), bytes(MIB), large=True)
        assert (await pool["node1"].deliver("end")).complete

        assert [name for name, _ in await pool.events("node3")] == [*map(str, range(20)), "end"]

    in_pool(test, nodes=3)


async def test_the_limits_are_checked_before_anything_is_sent():
    async with Cluster(Config.local("one", bind="127.0.0.1", port=0)) as one:
        for name, size, large in (("x", 600, False), ("x", MIB + 1, True), ("x" * 600, 0, True)):
            with pytest.raises(LimitError):
                await one.deliver(name, bytes(size), large=large)
        with pytest.raises(ValueError, match="timeout"):
            await one.deliver("x", timeout=float("nan"))

        assert one.feed.read() == []


async def test_the_error_names_large_only_where_it_would_help():
    async with Cluster(Config.local("one", bind="127.0.0.1", port=0)) as one:
        with pytest.raises(LimitError, match="limit of 512 bytes; pass large=True"):
            await one.fire("x", bytes(600))
        for name, size in (("x", MIB + 1), ("x" * 600, 0)):
            with pytest.raises(LimitError, match=r"limit of 512 bytes$"):
                await one.deliver(name, bytes(size))
        with pytest.raises(LimitError, match=r"limit of 512 bytes$"):  # as the agent fires
            await one.firing.send("x", bytes(600), coalesce=False, large=False)


def test_a_program_without_asyncio_delivers_a_large_event():
    configs = (Config.local(name, bind="127.0.0.1", port=0) for name in ("one", "two"))
    with SyncCluster(next(configs)) as one, SyncCluster(next(configs)) as two:
        events = two.subscribe(kinds=(UserEvent,))
        one.join([f"127.0.0.1:{two.local_address[1]}"])

        assert one.deliver("x", bytes(MIB), timeout=30, large=True).complete
        assert len(events.get(timeout=10).payload) == MIB
