"""Requests recorded from Consul 1.8.7 get the same answers from a fresh server."""

import sys
from contextlib import AsyncExitStack

import pytest

from simulations.local.ports import Ports
from simulations.local.process import Process
from simulations.local.wait import eventually
from tests.support import replay
from tests.support.clients import ours, settings
from tests.support.etcd import etcd_cluster
from tests.support.pages import ROOT

ACLS = {
    "acl_datacenter": "dc1",
    "acl_default_policy": "deny",
    "acl_master_token": replay.KNOWN["master"],
    "acl_agent_master_token": replay.KNOWN["agentmaster"],
}


@pytest.mark.system
@pytest.mark.parametrize(("name", "answers"), [("kv", 322), ("session", 157), ("acl", 249)])
@pytest.mark.parametrize("engine", ["embedded", "etcd"])
async def test_a_transcript_replays_without_a_difference(name, answers, engine, tmp_path):
    config = settings(tmp_path, name, ACLS if name == "acl" else {})
    async with AsyncExitStack() as stack:
        ports, store = stack.enter_context(Ports()), "-bootstrap"
        if engine == "etcd":
            store = f"-store={(await stack.enter_async_context(etcd_cluster(tmp_path))).url()}"
        server = ours(
            "one",
            tmp_path,
            ports,
            "-server",
            store,
            "-server-port=0",
            f"-config-file={config}",
        )

        async def registered():
            return (
                await server.call("GET", f"/v1/health/node/one?token={ACLS['acl_master_token']}")
            ).json()

        async with server.process:
            await eventually(registered, within=30, what=server.process.tail)
            argv = [
                sys.executable,
                "-P",
                replay.__file__,
                server.url,
                f"{ROOT}/tests/data/transcripts/{name}.json",
            ]
            async with Process("replay", argv, log=tmp_path / "output") as process:
                await process.wait(90)

    assert (tmp_path / "output").read_text() == f"{answers} passed, 0 failed\n"
