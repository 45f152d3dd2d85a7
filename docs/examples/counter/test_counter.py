"""Search for faults under which the replicas lose a count. This test fails on purpose."""

import asyncio
from functools import partial

import pytest
from counter import Counter

from gossip import Cluster, Config


@pytest.mark.gossip_cluster(nodes=1, seeds=50)
async def test_replicas_agree(gossip_cluster, tmp_path):
    replicas, visits, done = {}, [], asyncio.Event()

    async def serve(name):
        async with Cluster(Config.lan(name)) as cluster:
            counter = replicas[name] = Counter(cluster, tmp_path)
            await cluster.retry_join([gossip_cluster.address("node1")])
            await counter.publish()
            while not done.is_set():  # a visitor every five seconds
                visits.append(name)
                await counter.add(1)
                await asyncio.sleep(5)
            await asyncio.Event().wait()  # stay in the pool

    for name in ("web-1", "web-2", "web-3"):
        gossip_cluster.spawn(name, partial(serve, name))

    await gossip_cluster.chaos(120)
    done.set()
    await asyncio.sleep(60)

    assert [replica.total() for replica in replicas.values()] == [len(visits)] * 3
