"""An agent's process that is stopped right after a fire."""

import asyncio
import json
import signal
from contextlib import AsyncExitStack

import pytest

from gossip import Cluster, Config, MemberStatus, UserEvent
from simulations.local.agent import our_agent
from simulations.local.wait import eventually

pytestmark = pytest.mark.slow

SIZES = {"small": 2, "large": 20_000}
with_and_without_a_leave = pytest.mark.parametrize("leaves", [True, False], ids=["leave", "stop"])


@pytest.fixture
async def start_agent(ports, tmp_path, leaves):
    """A function that starts one more agent, which is killed at the end of the test."""
    (settings := tmp_path / "stop.json").write_text(json.dumps({"leave_on_terminate": leaves}))
    async with AsyncExitStack() as stack:

        async def start(name, *flags, server=False):
            flags = [f"-config-file={settings}", "-dns-port=-1", *flags]
            agent = our_agent(
                name, ports=ports, folder=tmp_path / name, server=server, arguments=flags, fork=True
            )
            stack.push_async_callback(agent.process.close)
            await agent.restart(30)
            return agent

        yield start


async def terminate(*agents):
    """Stop the agents at once. None may warn of its events, as one would that ran into the deadline."""
    for agent in agents:
        agent.process.signal(signal.SIGTERM)
    for agent in agents:
        assert await agent.process.wait(20) == 0
        lines = agent.process.log.read_text().splitlines()
        assert [line for line in lines if "has confirmed" in line and "INFO" not in line] == []


@with_and_without_a_leave
@pytest.mark.parametrize("size", SIZES)
async def test_events_that_were_answered_with_200_arrive(start_agent, leaves, size):
    names = [f"dump-{number}" for number in range(3)]
    async with Cluster(Config.lan("stays", bind="127.0.0.1", port=0)) as stays:
        events = stays.subscribe(kinds=(UserEvent,))
        goes = await start_agent("goes")
        await goes.join([stays.local_address])

        for name in names:
            await goes.call("PUT", f"/v1/event/fire/{name}?large", bytes(SIZES[size]))
        await terminate(goes)

        async with asyncio.timeout(10):
            assert [(await anext(events)).name.rpartition(":")[2] for _ in names] == names
        assert (stays.member("goes").status is MemberStatus.LEFT) == leaves
        assert "has confirmed" not in goes.process.log.read_text()


@with_and_without_a_leave
async def test_two_datacenters_that_stop_together_neither_wait_nor_warn(start_agent):
    agents = east, web, west, db = await asyncio.gather(
        start_agent("east", "-datacenter=east", server=True),
        start_agent("web", "-datacenter=east"),
        start_agent("west", "-datacenter=west", server=True),
        start_agent("db", "-datacenter=west"),
    )
    await web.join([east.gossip])
    await db.join([west.gossip])
    await west.join([east.wan], wan=True)

    async def have_met():
        pools = [*(agent.alive() for agent in agents), east.alive(wan=True), west.alive(wan=True)]
        return all(len(alive) == 2 for alive in await asyncio.gather(*pools))

    await eventually(have_met, within=20, what=east.process.tail)

    for agent in agents:
        await agent.fire(f"last-of-{agent.name}")
    await terminate(*agents)
