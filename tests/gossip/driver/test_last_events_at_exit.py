"""A `SyncCluster` that is never closed hands its last events over at the exit of the process."""

import asyncio
import sys

import pytest

from gossip import Cluster, Config, MemberStatus, UserEvent
from tests.support.agents import eventually
from tests.support.processes import output_of

pytestmark = [pytest.mark.both_loops, pytest.mark.slow]

JOB = """
import sys
from gossip import Config, SyncCluster

seed, leaves, size = sys.argv[1], sys.argv[2] == "True", int(sys.argv[3])
config = Config.lan("job", bind="127.0.0.1", port=0, gossip_interval=3600)  # no lucky gossip
cluster = SyncCluster(config, seeds=[seed] if leaves else None)
cluster.start()
cluster.join([seed])
for number in range(20):
    cluster.fire(f"step-{number}", bytes(size), large=True)
"""
JOB_WITHOUT_ITS_POOL = """
import sys
from gossip import Config, SyncCluster

cluster = SyncCluster(Config.lan("job", bind="127.0.0.1", port=0), seeds=[sys.argv[1]])
cluster.start()
cluster.fire("deploy")
"""


async def run(program, *arguments):
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-c", program, *map(str, arguments)),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    output = await output_of(child)
    assert child.returncode == 0, output
    return output


@pytest.mark.parametrize("leaves", [True, False], ids=["seeds", "join"])
@pytest.mark.parametrize("size", [2, 20_000], ids=["small", "large"])
async def test_the_events_arrive_without_a_warning(leaves, size):
    async with Cluster(Config.lan("stays", bind="127.0.0.1", port=0)) as stays:
        events = stays.subscribe(kinds=(UserEvent,))

        assert await run(JOB, f"127.0.0.1:{stays.local_address[1]}", leaves, size) == ""

        for number in range(20):
            event = await asyncio.wait_for(anext(events), 10)
            assert (event.name, event.payload) == (f"step-{number}", bytes(size))
        if leaves:
            await eventually(lambda: stays.member("job").status is MemberStatus.LEFT)


async def test_an_event_that_reached_nobody_is_named_on_stderr(ports):
    output = await run(JOB_WITHOUT_ITS_POOL, f"127.0.0.1:{ports.take()}")

    assert "no other member has confirmed count=1 names=deploy" in output
