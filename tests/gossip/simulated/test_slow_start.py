"""A worker says what it waits for before its server can kill it, in virtual time."""

import asyncio

import pytest

from gossip import Cluster, Config, Workers

pytestmark = pytest.mark.gossip_cluster(nodes=1)
PORTS = range(9000, 9004)
CELERY_LIMIT = 4


@pytest.mark.parametrize(
    ("options", "takes", "warnings"),
    [({}, 10, 1), ({"timeout": 2}, 2, 0)],
    ids=["default", "short"],
)
async def test_a_long_start_names_its_silent_seed(gossip_cluster, caplog, options, takes, warnings):
    def logged():
        return [text for text in caplog.messages if "lower Workers.timeout" in text]

    host, port = gossip_cluster["node1"].local_address
    seed = f"{host}:{port}"
    await gossip_cluster.pause("node1")
    worker = Cluster(Config.lan("a", bind="10.9.0.1"), workers=Workers(PORTS, [seed], **options))
    clock = asyncio.get_running_loop().time

    async def start():
        began = clock()
        async with worker:
            return clock() - began

    with gossip_cluster.on("a"):
        starting = asyncio.create_task(start())
    await asyncio.sleep(CELERY_LIMIT - 1)
    early = logged()

    assert await starting == pytest.approx(takes, abs=0.1)
    assert [seed in text for text in early] == [True] * warnings
    assert logged() == early
