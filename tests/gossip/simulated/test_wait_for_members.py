"""`Cluster.wait_for_members` in the fixture's virtual time, and from a thread."""

import asyncio
import math
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

import pytest

from gossip import Cluster, Config, GossipError, MembersTimeoutError, SyncCluster

pytestmark = pytest.mark.slow

WEB = {"role": "web"}


def names(members):
    return sorted(member.name for member in members)


async def begin(cluster, n, **options):
    """Return the task of a wait that has not ended after a second."""
    task = asyncio.create_task(cluster.wait_for_members(n, **options))
    await asyncio.sleep(1)
    assert not task.done()
    return task


async def test_it_returns_all_live_members_once_there_are_enough(gossip_cluster):
    one = gossip_cluster["node1"]
    assert names(await one.wait_for_members(1)) == ["node1", "node2", "node3"]
    waiting = await begin(one, 4, timeout=math.inf)

    await gossip_cluster.add()

    assert names(await waiting) == ["node1", "node2", "node3", "node4"]


async def test_a_change_of_tags_ends_the_wait_without_delay(gossip_cluster):
    one = gossip_cluster["node1"]
    await gossip_cluster["node2"].set_tags(WEB | {"zone": "a"})
    await gossip_cluster["node3"].set_tags({"role": "webby"})
    waiting = await begin(one, 2, tags=WEB)
    ended_at = []
    waiting.add_done_callback(lambda _: ended_at.append(gossip_cluster.now))
    changed_at = gossip_cluster.now

    await one.set_tags(WEB)

    assert names(await waiting) == ["node1", "node2"]
    assert ended_at == [pytest.approx(changed_at, abs=0.001)]


async def test_the_timeout_counts_neither_failed_nor_left_members(gossip_cluster):
    one = gossip_cluster["node1"]
    await gossip_cluster.leave("node2")
    await gossip_cluster.kill("node3")
    await gossip_cluster.settled()
    began = gossip_cluster.now

    with pytest.raises(MembersTimeoutError, match="saw 1 of 2 live members after 600 s") as raised:
        await one.wait_for_members(2, timeout=600)
    assert gossip_cluster.now - began == pytest.approx(600, abs=0.001)
    assert isinstance(raised.value, TimeoutError)
    assert isinstance(raised.value, GossipError)
    with pytest.raises(TimeoutError, match=r"saw 0 of 1 live members with the tags \{'role': 'web"):
        await one.wait_for_members(1, tags=WEB, timeout=1)


@pytest.mark.parametrize(("end", "text"), [("close", "is closed"), ("leave", "is leaving")])
async def test_a_close_or_a_leave_ends_the_wait(gossip_cluster, end, text):
    async with Cluster(Config.lan("extra")) as cluster:
        await cluster.join([gossip_cluster.address("node1")])
        waiting = await begin(cluster, 9)

        await getattr(cluster, end)()

        await asyncio.wait([waiting], timeout=0.001)
        with pytest.raises(GossipError, match=text):
            waiting.result()
        with pytest.raises(GossipError, match=text):
            await cluster.wait_for_members(1)


async def test_waiters_share_one_lookup_and_make_no_pass_over_the_members(gossip_cluster):
    one = gossip_cluster["node1"]
    waits = [one.wait_for_members(2, tags=WEB) for _ in range(100)]
    waits += [one.wait_for_members(4) for _ in range(100)]
    waiting = asyncio.gather(*waits, return_exceptions=True)
    await asyncio.sleep(1)

    index, registry = one.internals.member_index, one.node.members
    with (
        patch.object(index, "candidates", wraps=index.candidates) as lookups,
        patch.object(registry, "with_status", wraps=registry.with_status) as passes,
    ):
        await one.set_tags(WEB)
        await asyncio.sleep(0.001)

    assert (lookups.call_count, passes.call_count) == (1, 0)
    assert all(isinstance(outcome, MembersTimeoutError) for outcome in await waiting)


@pytest.mark.parametrize(
    ("arguments", "error", "text"),
    [
        ({"n": "3"}, TypeError, "n '3' is str, not int"),
        ({"n": True}, TypeError, "n True is bool, not int"),
        ({"n": -1}, ValueError, "n -1 is negative"),
        ({"n": 1, "tags": "role=web"}, TypeError, "not a mapping"),
        ({"n": 1, "tags": {"port": 80}}, TypeError, "is int, not str"),
        ({"n": 1, "timeout": None}, TypeError, "not a number of seconds"),
        ({"n": 1, "timeout": math.nan}, ValueError, "not a positive number"),
    ],
)
@pytest.mark.gossip_cluster(nodes=1)
async def test_bad_arguments_are_named(gossip_cluster, arguments, error, text):
    with pytest.raises(error, match=text):
        await gossip_cluster["node1"].wait_for_members(**arguments)


async def test_it_needs_a_started_cluster():
    with pytest.raises(GossipError, match="has not been started"):
        await Cluster(Config.lan("one")).wait_for_members(1)


def test_threads_wait_too():
    one, two = (SyncCluster(Config.lan(name, bind="127.0.0.1", port=0)) for name in ("one", "two"))
    with ThreadPoolExecutor() as threads, one, two:
        pair, crowd = (threads.submit(one.wait_for_members, n, timeout=100) for n in (2, 9))
        with pytest.raises(MembersTimeoutError, match="saw 1 of 2"):
            one.wait_for_members(2, timeout=0.01)

        two.join(one.local_address)

        assert names(pair.result()) == ["one", "two"]
        one.close()
        with pytest.raises(GossipError, match="closed"):
            crowd.result()
