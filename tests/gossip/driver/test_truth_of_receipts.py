"""Incomplete receipts are never true, and nothing that only passes them on tests them."""

import asyncio
import logging
import pickle
from concurrent.futures import ThreadPoolExecutor

import pytest

from gossip import Config, Receipts, SyncCluster
from gossip.serf.event_log.verdict import NO_HANDLER

INCOMPLETE = Receipts(complete=False, members={}, reason="web-1 is down")


def test_complete_receipts_are_true():
    assert bool(Receipts(complete=True, members={})) is True


def test_a_truth_test_of_incomplete_receipts_gives_the_reason_and_the_remedy():
    advice = r"web-1 is down.*`receipts\.complete`.*`receipts is not None`"
    with pytest.raises(TypeError, match=advice):
        bool(INCOMPLETE)


def test_incomplete_receipts_can_be_logged_and_pickled(caplog):
    logging.getLogger(__name__).warning("%s", INCOMPLETE)
    assert "web-1 is down" in caplog.text
    assert pickle.loads(pickle.dumps(INCOMPLETE)) == INCOMPLETE  # noqa: S301 - our own bytes


def test_incomplete_receipts_pass_through_threads_tasks_and_handlers(caplog):
    async def deliver_in_tasks(cluster):
        delivery = asyncio.shield(cluster.deliver("unknown", handled=True))
        (receipts,) = await asyncio.gather(asyncio.wait_for(delivery, 60))
        return receipts

    async def return_receipts(_event):
        return INCOMPLETE

    config = Config.lan("one", bind="127.0.0.1", port=0)
    with SyncCluster(config) as cluster, ThreadPoolExecutor(1) as threads:
        cluster.on_event("plain", lambda _event: INCOMPLETE)
        cluster.on_event("coroutine", return_receipts)

        in_thread = threads.submit(cluster.deliver, "unknown", handled=True)
        assert in_thread.result().reason == NO_HANDLER
        assert cluster.call(deliver_in_tasks).reason == NO_HANDLER
        assert cluster.call(lambda _cluster: INCOMPLETE) is INCOMPLETE
        assert cluster.deliver("plain", timeout=60, handled=True).complete
        assert cluster.deliver("coroutine", timeout=60, handled=True).complete
    assert "TypeError" not in caplog.text
