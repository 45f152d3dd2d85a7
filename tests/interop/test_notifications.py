"""Other software beside the election of a sender. Release 0.9.0 takes part, and the rest passes it on."""

import sys
from contextlib import AsyncExitStack

import pytest

from agent.monitoring.notifications.election import SenderElection, key_of, tag_of
from simulations.local.agent import LocalAgent
from simulations.local.wait import eventually
from tests.support.agents import running
from tests.support.receivers import hook

pytestmark = pytest.mark.interop


async def test_other_software_runs_no_handler_and_logs_no_warning(
    start_serf, start_consul, release_0_3_0, ports, tmp_path
):
    ran = tmp_path / "ran"
    handler = [f"-event-handler=query=echo $SERF_QUERY_NAME >>{ran}"]
    serf = await start_serf("serf", arguments=handler, tags={"dc": "dc1", "role": "node"})
    consul = await start_consul("server")
    old = LocalAgent(
        "old", release_0_3_0, http_port=ports.take(), gossip_port=ports.take(),
        folder=tmp_path / "old", arguments=handler,
    )  # fmt: skip
    others = serf, consul, old
    try:
        await old.restart(30)
        async with running("ours", pool={"query_timeout_mult": 1}) as ours:
            cluster = ours.agent.cluster
            await cluster.join(["{}:{}".format(*one.gossip) for one in others])
            election = SenderElection(cluster, tag_of("http://127.0.0.1/hook"))

            async with election.take([key_of("id", "open")], since=float("inf")) as is_ours:
                assert is_ours
            cluster.query("last")
            await eventually(lambda: ran.exists() and ran.read_text().count("last") == 2, within=30)
    finally:
        await old.process.close()

    assert ran.read_text() == "last\nlast\n"
    lines = [line for one in others for line in one.process.log.read_text().splitlines()]
    mentions = [line for line in lines if "_serf_notify" in line]
    assert mentions  # at the level DEBUG, Serf lists every message that it gets
    assert all("[DEBUG]" in line for line in mentions)


async def test_an_alarm_gets_its_end_after_an_upgrade_and_a_downgrade(
    release_0_9_0, ports, tmp_path
):
    ours = (sys.executable, "-m", "agent")
    async with AsyncExitStack() as stack, hook() as chat:
        places = {name: (ports.take(), ports.take()) for name in ("observer", "db")}

        async def start(name, command, *arguments):
            http_port, gossip_port = places[name]
            one = LocalAgent(
                name, command, http_port=http_port, gossip_port=gossip_port,
                folder=tmp_path / name, arguments=arguments,
            )  # fmt: skip
            stack.push_async_callback(one.process.close)
            await one.restart(30)
            return one

        async def is_told(state):
            await eventually(lambda: chat.told[-1:] == [(state, "failed", "db")], within=60)

        observer = await start("observer", release_0_9_0, f"-notify={chat.url}")
        db = await start("db", ours)
        await observer.join([db.gossip])
        for release in (ours, release_0_9_0):
            await db.process.kill()
            await is_told("open")
            await observer.process.kill()
            observer = await start("observer", release, f"-notify={chat.url}")
            await db.restart(30)
            await db.join([observer.gossip])
            await is_told("resolved")

    assert set({body["id"]: body["state"] for body in chat.bodies}.values()) == {"resolved"}
