"""The README's three jobs on real processes. They are in the quick tier, though they take seconds."""

import asyncio
import base64
import json
import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support.clients import ours
from tests.support.installed import gossip


@pytest.fixture
async def agents(tmp_path):
    """Two agents with data directories, not joined yet."""
    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        both = [ours(name, tmp_path, ports, fork=False) for name in ("one", "two")]
        for agent in both:
            stack.push_async_callback(agent.process.close)
            await agent.start()
        await asyncio.gather(*(agent.ready(30) for agent in both))
        yield both


async def test_an_event_fired_at_one_agent_is_listed_at_another(agents):
    one, two = agents
    await two.join([one.gossip])

    fired = (await one.call("PUT", "/v1/event/fire/deploy?receipts&wait=30s", body=b"v2")).json()

    async def listed():
        return (await two.call("GET", "/v1/event/list")).json()

    (event,) = await eventually(listed, within=30)
    assert fired["Receipts"]["Members"]["two"]["State"] == "received"
    assert (event["ID"], event["Name"]) == (fired["ID"], "deploy")
    assert base64.b64decode(event["Payload"]) == b"v2"


async def test_a_watcher_sees_a_member_join_and_fail(agents, tmp_path):
    one, two = agents
    lines = tmp_path / "watched"
    command = [sys.executable, "-m", "agent", "members", "-watch", f"-http-addr={one.url}"]

    async def shown(change, name):
        def found():
            return [change, name] in (line.split()[1:3] for line in lines.read_text().splitlines())

        await eventually(found, within=60, what=f"the line for {name}: {change}")

    async with Process("the watcher", command, log=lines):
        await shown("present", "one")
        await two.join([one.gossip])
        await shown("join", "two")
        await two.process.kill()
        await shown("failed", "two")


def test_a_plan_kills_one_of_three_agents_and_the_others_notice(tmp_path):
    steps = [
        {"at": 0.1, "do": "kill", "nodes": "node-002"},
        {"at": 0.2, "do": "fire", "nodes": "node-000", "name": "deploy"},
        {"at": 0.3, "do": "expect", "nodes": "all", "failed": "node-002", "within": 60},
    ]
    (tmp_path / "plan.json").write_text(json.dumps({"nodes": 3, "seconds": 1, "steps": steps}))

    report = json.loads(gossip("simulate cluster --plan plan.json --json", tmp_path))

    assert report["passed"]
    assert report["figures"]["kills noticed"] == 1
    assert (report["figures"]["events"], report["figures"]["deliveries missing"]) == (1, 0)
