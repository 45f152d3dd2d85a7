"""A real process whose jobs block its event loop without end."""

import pytest

from gossip import Config, MemberLeft, SyncCluster
from tests.gossip.driver.test_exit import program
from tests.support.driver import address

pytestmark = pytest.mark.slow

WORKER = """
    import time, {loop}
    from gossip import MemberFailed

    async def work():
        while True:
            time.sleep(0.3)  # the blocking job
            await asyncio.sleep(0.01)

    async def main():
        async with Cluster(CONFIG, seeds=[{seed!r}]) as cluster:
            failures = cluster.subscribe(kinds=(MemberFailed,))
            working = asyncio.create_task(work())
            while cluster.node.stats["stalls"] < 3:
                await asyncio.sleep(0.1)
            print("stalling", flush=True)
            async for failure in failures:
                if failure.member.name == "victim":
                    break
            print("announced", flush=True)
        print("closed", flush=True)

    {loop}.run(main())
"""


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_h8_a_blocked_worker_announces_a_death_and_leaves(loop):
    with (
        SyncCluster(Config.lan("seed", bind="127.0.0.1", port=0)) as seed,
        SyncCluster(Config.lan("victim", bind="127.0.0.1", port=0)) as victim,
    ):
        victim.join([address(seed)])
        leaves = seed.subscribe(kinds=(MemberLeft,))
        with program(WORKER.format(loop=loop, seed=address(seed)), within=100) as worker:
            assert worker.stdout.readline() == "stalling\n"

            victim.close()  # without a leave

            assert worker.stdout.read() == "announced\nclosed\n"
            assert leaves.get(timeout=15).member.name == "a"
