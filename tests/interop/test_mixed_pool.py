"""Dependable events beside software that lacks them: Serf, Consul and release 0.2.0."""

from __future__ import annotations

import contextlib
import json
import re
import subprocess

import pytest

from gossip.serf.snapshot import Snapshot
from gossip.wire.address import join_host_port
from simulations.cluster.cluster import DEFAULT_COMMAND
from simulations.local.agent import LocalAgent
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
            arguments=arguments,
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
