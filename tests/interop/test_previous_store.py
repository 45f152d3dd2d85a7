"""Servers of this release and of the previous one take turns on one etcd and one data directory."""

import json
import sys

import pytest

from agent.leadership.seen_revision import FILE
from simulations.local.agent import our_agent
from simulations.local.wait import eventually
from tests.support.etcd import etcd_cluster, opened, put

pytestmark = [pytest.mark.interop, pytest.mark.timeout(300)]

WITHIN = 60
OURS = (sys.executable, "-m", "agent", "agent")


async def test_each_release_opens_the_note_and_the_store_of_the_other(
    previous_release, ports, tmp_path
):
    note = tmp_path / "a/data" / FILE
    async with etcd_cluster(tmp_path) as etcd, opened(etcd.url()) as beside:
        await beside.write(put("k"))
        flags = [
            "-server",
            f"-server-port={ports.take()}",
            "-serf-wan-port=-1",
            f"-store={etcd.url()}",
        ]
        for number, command in enumerate((previous_release, OURS) * 2):
            one = our_agent(
                "a",
                ports=ports,
                folder=tmp_path / "a",
                server=False,
                command=command,
                arguments=flags,
            )
            try:
                await one.restart(WITHIN)
                await one.call("PUT", f"/v1/kv/{number}", b"1", within=WITHIN)
                await eventually(lambda name=str(number): beside.keys.get(name), within=WITHIN)
                await one.leave(WITHIN)
            finally:
                await one.process.close()
            assert "index" in json.loads(note.read_text())
            assert "noted revision" not in one.process.tail()
        assert not beside.engine.follower.is_lost
