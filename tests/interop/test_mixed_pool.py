"""Dependable events beside software that lacks them: Serf, Consul and release 0.2.0."""

from __future__ import annotations

import asyncio
import contextlib
import json
import re
import subprocess
import uuid

import pytest

from gossip.serf.snapshot import Snapshot
from gossip.wire.address import join_host_port
from simulations.local.agent import DEFAULT_COMMAND, LocalAgent
from simulations.local.wait import eventually
from tests.support.own_network import run_in_own_network

pytestmark = pytest.mark.interop


@pytest.mark.usefixtures("genuine_serf", "genuine_consul", "old_release")
def test_a_mixed_pool_goes_through_a_partition_and_restarts():
    run_in_own_network("router", "tests/interop/mixed_pool_cases.py", within=110)


def test_the_old_release_is_not_this_one(old_release):
    assert b"-event-log-size" not in subprocess.check_output([*old_release, "-help"])
    assert b"-event-log-size" in subprocess.check_output([*DEFAULT_COMMAND, "agent", "-help"])


@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_an_upgrade_repeats_no_handled_event(end, old_release, ports, tmp_path):
    watched, handled, config = (tmp_path / name for name in ("watched", "handled", "config.json"))
    watch = {"type": "event", "args": ["sh", "-c", f"cat >>{watched}"]}
    handler = f"user=echo $SERF_USER_EVENT >>{handled}"
    config.write_text(json.dumps({"watches": [watch], "event_handlers": [handler]}))
    watched.touch()
    handled.touch()

    def agent(name, command, http_port, gossip_port, *arguments):
        return LocalAgent(
            name, command, http_port=http_port, gossip_port=gossip_port, folder=tmp_path / name,
            arguments=arguments, fork=True,
        )  # fmt: skip

    peer = agent("peer", DEFAULT_COMMAND, ports.take(), ports.take())
    same = ports.take(), ports.take(), f"-config-file={config}"
    join = f"-retry-join={join_host_port(*peer.gossip)}"
    old, new = (agent("one", command, *same, join) for command in (old_release, DEFAULT_COMMAND))
    fired = []

    async def fire(sender, count):
        for _ in range(count):
            fired.append(f"event-{len(fired):02}")
            await sender.fire(fired[-1])

    def seen():
        names = re.findall(r'"Name": ?"([^"]+)"', watched.read_text())
        return sorted(names), sorted(handled.read_text().split())

    async def all_handled():
        await eventually(
            lambda: all(set(fired) <= set(names) for names in seen()),
            within=30,
            what=lambda: f"{fired} are among {seen()}",
        )

    async def joined():
        return await peer.alive() == await old.alive() == {"peer", "one"}

    async with contextlib.AsyncExitStack() as stack:
        for one in (peer, old, new):
            stack.push_async_callback(one.process.close)
        for one in (peer, old):
            await one.restart(30)
        await eventually(joined, within=30)
        await fire(old, 3)
        await all_handled()
        await fire(peer, 10)
        await all_handled()
        newest = max(event["LTime"] for event in (await old.events())[0])
        snapshot = old.folder / "data" / "serf" / "local.snapshot"
        await eventually(
            lambda: Snapshot.replay(snapshot.read_bytes()).event_clock >= newest, within=30
        )
        await getattr(old.process, end)()
        await fire(peer, 3)

        await new.restart(30)
        await fire(peer, 3)

        await all_handled()
        assert seen() == (fired, fired)
        assert [entry["Name"] for entry in (await new.feed())[0]] == fired[13:]


async def test_all_datacenters_with_a_server_and_a_client_of_the_old_release(
    old_release, ports, tmp_path
):
    def agent(name, command, datacenter, *, server):
        role = ["-server", "-bootstrap", f"-server-port={ports.take()}"] if server else []
        return LocalAgent(
            name, command, http_port=ports.take(), gossip_port=ports.take(), folder=tmp_path / name,
            wan_port=ports.take() if server else None,
            arguments=[f"-datacenter={datacenter}", *role], fork=True,
        )  # fmt: skip

    agents = east, client, west = (
        agent("east", DEFAULT_COMMAND, "east", server=True),
        agent("client", old_release, "east", server=False),
        agent("west", old_release, "west", server=True),
    )
    ident = str(uuid.uuid4())

    async def fire_everywhere():
        path = f"/v1/event/fire/deploy?dc=*&id={ident}&receipts&wait=30s"
        return (await east.call("PUT", path, within=60)).json()["Datacenters"]

    async def lists(agent, ids):
        async def listed():
            return [event["ID"] for event in (await agent.events())[0]] == ids

        await eventually(listed, within=30, what=f"{agent.name} lists {ids}")

    async with contextlib.AsyncExitStack() as stack:
        for one in agents:
            stack.push_async_callback(one.process.close)
        await asyncio.gather(*(one.restart(30) for one in agents))
        await client.join([east.gossip])
        await east.join([west.wan], wan=True)
        await eventually(lambda: client.call("GET", "/v1/catalog/nodes?dc=west"), within=30)
        await eventually(lambda: west.call("GET", "/v1/catalog/nodes?dc=east"), within=30)

        # The old server ignores the ID, so the retry doubles there and only there.
        first, retry = await fire_everywhere(), await fire_everywhere()
        members = {
            "client": {"State": "unsupported", "Exit": None},
            "east": {"State": "received", "Exit": None},
        }
        for results, known in ((first, {}), (retry, {"AlreadyFired": True, "Differs": []})):
            receipts = {"Complete": True, "Reason": "", "Members": members}
            assert results["east"] == {"Error": "", "ID": ident, "Receipts": receipts} | known
            assert (results["west"]["Error"], results["west"]["Receipts"]) == ("", None)
        in_west = [first["west"]["ID"], retry["west"]["ID"]]
        assert len({ident, *in_west}) == 3
        await lists(west, in_west)
        await lists(client, [ident])

        # The new server forwards for the old client, and fires for the old server.
        await lists(west, [*in_west, await client.fire("deploy", dc="west")])
        in_east = [ident, await west.fire("deploy", dc="east")]
        await lists(east, in_east)
        await lists(client, in_east)
        await lists(east, [*in_east, await client.fire("deploy")])
