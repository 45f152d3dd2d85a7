"""Joining a pool whose seeds are not there yet, in virtual time."""

import asyncio
import logging
import re

import pytest

from gossip import Cluster, Config, ConfigError, GossipError, JoinError, LimitError
lazy from simulations.fixture.virtual import VirtualCluster

pytestmark = [pytest.mark.slow, pytest.mark.both_loops, pytest.mark.gossip_cluster(nodes=1)]


async def test_a_seed_that_starts_later_is_joined(
    gossip_cluster: VirtualCluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "gossip.joining.retry")
    await gossip_cluster.kill("node1")
    async with Cluster(Config.lan("web")) as web:
        joining = asyncio.create_task(web.retry_join(["node1"]))
        await asyncio.sleep(600)
        assert not joining.done()

        await gossip_cluster.restart("node1")
        started = gossip_cluster.now

        assert await joining == 1
        assert gossip_cluster.now - started < 31
        assert {member.name for member in web.members()} == {"node1", "web"}
    *failed, joined = caplog.messages
    assert 20 < len(failed) < 60
    assert re.match(
        r"join failed, next attempt in (0\.\d|1\.0) s attempt=1 error=Failed to join .*refused",
        failed[0],
    )
    assert joined == f"joined nodes=1 attempt={len(failed) + 1}"


async def test_retry_join_can_time_out(gossip_cluster: VirtualCluster) -> None:
    await gossip_cluster.kill("node1")
    async with Cluster(Config.lan("web")) as web:
        started = gossip_cluster.now
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(60):
                await web.retry_join(["node1"], max_pause=5)
        assert gossip_cluster.now - started == pytest.approx(60)


async def test_the_first_node_may_have_the_same_list_as_the_others(
    gossip_cluster: VirtualCluster,
) -> None:
    await gossip_cluster.kill("node1")
    async with Cluster(Config.lan("web")) as web, asyncio.timeout(5):
        assert await web.retry_join(["node1", "web"]) == 1


async def test_retry_join_ends_when_the_cluster_closes(gossip_cluster: VirtualCluster) -> None:
    await gossip_cluster.kill("node1")
    async with Cluster(Config.lan("web")) as web:
        joining = asyncio.create_task(web.retry_join(["node1"]))
        await asyncio.sleep(100)
    async with asyncio.timeout(0.1):
        with pytest.raises(GossipError, match="the cluster is closed"):
            await joining


async def test_retry_join_ends_after_leave(gossip_cluster: VirtualCluster) -> None:
    await gossip_cluster.kill("node1")
    async with Cluster(Config.lan("web")) as web:
        joining = asyncio.create_task(web.retry_join(["node1"]))
        await asyncio.sleep(10)
        await web.leave()
        with pytest.raises(JoinError, match="has left"):
            await joining


async def test_permanent_errors_are_not_retried(gossip_cluster: VirtualCluster) -> None:
    node = gossip_cluster["node1"]
    async with asyncio.timeout(0.1):
        with pytest.raises(JoinError, match="no address to join"):
            await node.retry_join([])
        with pytest.raises(ConfigError, match="port"):
            await node.retry_join(["node2", "node3:http"])
        with pytest.raises(TypeError, match="not a list"):
            await node.retry_join("node2")
        with pytest.raises(LimitError, match="max_pause 0 is not above 0"):
            await node.retry_join(["node2"], max_pause=0)
