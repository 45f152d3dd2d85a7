"""A join that reaches only the agent itself succeeds, and warns."""

import asyncio

import pytest

from agent.cli import main
from agent.config.schema import Ports
from agent.pools.self_join import LOG_DELAY
from tests.support.agents import running

pytestmark = pytest.mark.slow

ITSELF = "is this agent itself; an address without a port gets this agent's gossip port."


async def reason(agent):
    return (await agent.get("/v1/agent/overview")).json["Reason"]


@pytest.mark.virtual_time
@pytest.mark.parametrize("key", ["start_join", "retry_join"])
@pytest.mark.parametrize("is_shared", [False, True])
async def test_seeds_warn_only_if_no_other_answers(caplog, key, is_shared):
    async with running("a") as a:
        seeds = ("127.0.0.1", a.gossip) if is_shared else ("127.0.0.1",)
        async with running("b", ports=Ports(http=0, serf_lan=7301), **{key: seeds}) as b:
            await b.agent.join_configured()
            await asyncio.sleep(LOG_DELAY + 1)

            assert caplog.text.count(f"127.0.0.1:7301 {ITSELF}") == (0 if is_shared else 1)
            assert (ITSELF in await reason(b)) is not is_shared


async def test_the_command_warns_only_if_no_other_answers(capsys):
    async def join(*addresses):
        argv = ["join", f"-http-addr=127.0.0.1:{b.port}", *addresses]
        assert await asyncio.to_thread(main, argv) == 0
        return capsys.readouterr()

    async with running("a") as a, running("b") as b:
        out, err = await join(b.gossip)
        assert out == "Successfully joined cluster by contacting 1 nodes.\n"
        assert err == f"Warning: the join reached no other member: {b.gossip} {ITSELF}\n"
        assert await reason(b) == f"{b.gossip} {ITSELF}"

        assert (await join(b.gossip, a.gossip)).err == ""
        assert (await join(a.gossip, b.gossip)).err == ""
