"""A server that never stops stalling still does its duties, with the default timings of both pools."""

import asyncio
import json

import pytest

from tests.agent.monitoring.incidents.test_old_trouble import alarms, sites

pytestmark = pytest.mark.slow


async def stall_server(fleet, seconds, *, blocked, free):
    ends_at = fleet.now + seconds
    while fleet.now < ends_at:
        fleet.loop.machines["b"].pause(blocked)
        await asyncio.sleep(blocked + free)


@pytest.mark.parametrize(("blocked", "free"), [(1, 2), (0.3, 0.01)])
def test_a_stalling_server_reports_a_lost_datacenter(play, blocked, free):
    async def story(_pool, fleet):
        await stall_server(fleet, 90, blocked=blocked, free=free)
        assert await alarms(fleet, 0) == []

        await fleet.kill("a", power=True)
        await stall_server(fleet, 150, blocked=blocked, free=free)
        assert await alarms(fleet, 0) == ["datacenter a.west"]

    play(story, prepare=sites)


def test_a_throttled_server_turns_serf_health_critical(play):
    """The server has only this client, so no other member can declare the failure."""

    async def story(_pool, fleet):
        async def status():
            _, body = await fleet.request("b", "GET", "/v1/health/node/c")
            return {one["CheckID"]: one["Status"] for one in json.loads(body)}["serfHealth"]

        await stall_server(fleet, 30, blocked=0.3, free=0.01)
        assert await status() == "passing"

        await fleet.kill("c", power=True)
        await stall_server(fleet, 30, blocked=0.3, free=0.01)
        assert await status() == "critical"

    play(story, prepare=sites)
