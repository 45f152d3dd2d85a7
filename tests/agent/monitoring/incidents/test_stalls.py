"""The history claims no time as seen in which the agent may have been stalled."""

import asyncio

import pytest

from agent.monitoring.incidents.entry import Gap
from tests.support.agents import running


@pytest.mark.virtual_time
async def test_a_stall_begins_one_probe_interval_before_the_first_late_timer():
    async with running() as one:
        await one.monitor.incidents.start()
        await asyncio.sleep(10)
        cluster, tracker = one.agent.cluster, one.monitor.incidents
        woke_at = asyncio.get_running_loop().time() + 20
        cluster.node.enter(woke_at)
        tracker.refresh()

        ((_, late),) = cluster.stalls()
        (gap,) = (e for e in tracker.ledger.entries.values() if e.subject == Gap.STALLED)
        earliest = tracker.wall_time(woke_at - late - cluster.config.probe_interval)
        assert gap.start == pytest.approx(earliest, abs=0.002)
