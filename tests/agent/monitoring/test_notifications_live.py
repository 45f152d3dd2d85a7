"""Notifications from agent processes, to a webhook and to a genuine Alertmanager."""

import asyncio
import json
import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local import wait
from simulations.local.ports import Ports
from tests.support.alertmanager import alertmanagers
from tests.support.clients import ours, settings
from tests.support.own_network import run_in_own_network
from tests.support.prerequisites import require
from tests.support.processes import output_of
from tests.support.receivers import SECRET, hook


async def gossip(*arguments):
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "agent", *arguments),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    return await output_of(process, 60), process.returncode


async def eventually(condition, what):
    return await wait.eventually(condition, within=60, what=what)


@pytest.fixture
async def start(tmp_path):
    """Start agents that suspect for long, so that only an ended process fails."""
    agents = []
    settings(tmp_path, "own", {})
    tuning = {"gossip_lan": {"suspicion_mult": 100, "restart_grace": "1s"}}

    async def start(name, *flags):
        files = (settings(tmp_path, "tuning", tuning), tmp_path / "own.json")
        one = ours(name, tmp_path, ports, *(f"-config-file={file}" for file in files), *flags)
        stack.push_async_callback(one.process.kill)
        await one.start()
        await one.ready(30)
        if agents:
            await one.join([other.gossip for other in agents])
        agents.append(one)
        return one

    async with AsyncExitStack() as stack:
        ports = stack.enter_context(Ports())
        yield start


async def revive(agent, seed):
    await agent.start()
    await agent.ready(30)
    await agent.join([seed.gossip])


async def test_a_kill_of_the_sender_and_a_restart_of_the_observer(start, tmp_path):
    async with hook() as chat:
        agents = {name: await start(name, f"-notify={chat.url}") for name in ("a", "b", "db")}
        db = agents.pop("db")

        await db.process.kill()
        await chat.has(1, within=60)
        name = chat.bodies[0]["sender"]
        sender, (observer,) = agents.pop(name), agents.values()
        file = observer.folder / "data" / "notifications.json"

        def knows(count):
            (state,) = json.loads(file.read_text())["Outboxes"].values()
            return len(state["Delivered"]) == count and not state["Waiting"]

        await eventually(lambda: knows(1), "the announcement")
        await sender.process.kill()
        await eventually(lambda: knows(2), "the sender's failure")
        await observer.process.kill()
        await observer.start()
        await observer.ready(30)
        await revive(db, observer)
        await eventually(lambda: ("resolved", "failed", "db") in chat.told, "the end")

        assert chat.told == [
            ("open", "failed", "db"),
            ("open", "failed", name),
            ("resolved", "failed", "db"),
        ]
        assert chat.bodies[0]["id"] == chat.bodies[2]["id"]
        assert "its process ended" in chat.bodies[0]["text"]
        assert "Next: Start it again" in chat.bodies[0]["text"]
        paths = ("self", "overview", "metrics", "history")
        shown = [(await observer.call("GET", f"/v1/agent/{path}")).body for path in paths]
        shown += [one.read_bytes() for one in observer.folder.rglob("*") if one.is_file()]
        assert not any(SECRET.encode() in one for one in shown)


@pytest.mark.system
async def test_alertmanager_is_added_by_a_reload_and_merges_the_agents_alerts(start, tmp_path):
    async with alertmanagers(tmp_path / "manager") as (manager,), hook() as chat:
        one, two, db = [await start(name) for name in ("one", "two", "db")]
        receivers = [{"url": manager.url, "format": "alertmanager"}, chat.url]
        settings(tmp_path, "own", {"notify": receivers})
        for agent in (one, two):
            await agent.call("PUT", "/v1/agent/reload")

        async def alerts(name="GossipIncident"):
            return [one for one in await manager.alerts() if one["labels"]["alertname"] == name]

        async def has_ended():
            return not await alerts()

        def all_posted():
            line = f"notified receiver={manager.url.removeprefix('http://')}"
            return all(line in agent.process.log.read_text() for agent in (one, two))

        chat.status = lambda _: 404
        output, status = await gossip("notify", "-test", f"-http-addr={one.url}")
        assert output.splitlines() == [
            f"{manager.url.removeprefix('http://')} (alertmanager): delivered",
            f"{chat.host} (json): failed: HTTP 404",
            "  It answered: ***",
        ]
        assert status == 1
        assert await alerts("GossipTest")

        await db.process.kill()
        await eventually(all_posted, "both agents' alerts")
        (alert,) = await alerts()
        assert (alert["labels"]["kind"], alert["annotations"]["members"]) == ("failed", "db")

        await revive(db, one)
        await eventually(has_ended, "the end of the alert")


@pytest.mark.system
@pytest.mark.timeout(330)
def test_a_proxy_a_mail_server_and_the_routes_of_alertmanager():
    require("tinyproxy")
    require("alertmanager")
    run_in_own_network("empty", "tests/agent/monitoring/receiver_cases.py", within=300)
