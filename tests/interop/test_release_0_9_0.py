"""A pool with an agent of release 0.9.0, which knows no brief states."""

import pytest

from simulations.local.agent import DEFAULT_COMMAND, LocalAgent
from simulations.local.wait import eventually

pytestmark = pytest.mark.interop


async def test_events_arrive_once_across_an_upgrade_and_a_downgrade(
    release_0_9_0, start_ours, ports, tmp_path
):
    port = ports.take()
    sender = await start_ours("sender", port=port, push_pull_interval=0.05)
    other = await start_ours("other", push_pull_interval=0.05)
    await other.join([f"127.0.0.1:{port}"])
    ran, fired, stats = tmp_path / "ran", [], sender.node.stats
    ran.touch()
    settings = {
        "http_port": ports.take(),
        "gossip_port": ports.take(),
        "folder": tmp_path / "agent",
        "arguments": [f"-event-handler=user:deploy=cat >>{ran}"],
    }

    async def fire():
        fired.append(f"v{len(fired)}")
        await sender.fire("deploy", fired[-1].encode(), coalesce=False)

    async def exchange_states():
        enough = stats["states_merged"] + 30
        await eventually(lambda: stats["states_merged"] > enough, within=30)

    for command in (release_0_9_0, DEFAULT_COMMAND, release_0_9_0):
        agent = LocalAgent("agent", command, fork=True, **settings)
        try:
            await agent.restart(30)
            await agent.join([("127.0.0.1", port)])
            await fire()
            await exchange_states()
            await eventually(
                lambda: ran.read_text().split() == fired, within=30, what=ran.read_text
            )
            await agent.leave()
        finally:
            await agent.process.close()
        await fire()  # while the agent is down

    assert ran.read_text().split() == fired[:-1]
