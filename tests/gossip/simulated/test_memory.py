"""A member's memory levels off under steady events and failures."""

import asyncio
from functools import partial

import pytest

from gossip import Cluster, Config
from gossip.serf.node import Node
from tests.support.memory import objects_of
from tests.support.virtual_time import in_virtual_time

pytestmark = pytest.mark.slow

ROUND = 30
"""Events between two kills."""


def test_memory_levels_off_once_the_histories_are_full(monkeypatch) -> None:
    monkeypatch.setattr("gossip.aio.Node", partial(Node, journal_size=8))
    monkeypatch.setattr("gossip.swim.broadcast.MAX_TOLD", 8)
    monkeypatch.setattr("gossip.swim.meter.RECENT_VALUES", 4)
    monkeypatch.setattr("gossip.serf.event_log.entries.LINGERING", 8)
    monkeypatch.setattr("gossip.serf.event_log.series_heads.KNOWN_DIGESTS", 8)

    async def start(number: int) -> Cluster:
        settings = {"event_buffer": 8, "event_retention": 30.0}
        cluster = Cluster(
            Config.lan(f"n{number}", bind="127.0.0.1", port=9000 + number, **settings)
        )
        await cluster.start()
        if number:
            await cluster.join(["127.0.0.1:9000"])
        return cluster

    async def work() -> list[int]:
        watched, sender = await start(0), await start(1)
        counts = []
        for _ in range(15):
            victim = await start(2)
            for number in range(ROUND):
                await sender.fire("deploy", b"v2")
                await asyncio.sleep(1)
                if number == 5:
                    await victim.close()
            counts.append(len(objects_of(watched)))
        await sender.close()
        await watched.close()
        return counts

    counts = in_virtual_time(work())

    assert max(counts[-3:]) - counts[9] < ROUND, counts
