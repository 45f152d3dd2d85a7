"""A survivor's flight record replays exactly, also without its names."""

import asyncio

import pytest

from gossip.recording import checkpoint
from simulations.replay.replay import Replay
from tests.support.machines import machines

pytestmark = pytest.mark.slow


@pytest.mark.virtual_time
@pytest.mark.parametrize("anonymous", [False, True])
async def test_a_record_with_calls_and_a_repeated_query_replays_exactly(anonymous):
    async with machines() as pool:
        survivor = await pool.start("hidden-a", settings={"record_size": 1 << 20})
        for name in "bcdefghijk":
            await pool.start(f"hidden-{name}")
        await pool.settle()
        pool.loop.network.partition("outage", [["hidden-a", "hidden-b", "hidden-c"]])
        with pool.loop.on_machine(pool.machine("hidden-a")):
            query = survivor.query("who", b"secret", request_ack=True, timeout=9)
        await pool.call("hidden-b", "set_tags", {"role": "primary"})
        await asyncio.sleep(4)
        record = await survivor.record(anonymous=anonymous)
        state = checkpoint.capture([survivor.node])
        query.close()

    replay = Replay(record, {})
    replay.run()

    assert replay.difference is None
    assert replay.node.stats["survivor_calls"] > 0
    (restored,) = checkpoint.restore(state, {})
    assert restored.query_manager.owes_ack("hidden-d")
