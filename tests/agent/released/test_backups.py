"""Programs that hold an index while their server is restored."""

import asyncio
import os
import subprocess

import pytest

from agent.cli import main
from simulations.local.agent import our_agent
from tests.support.agents import running
from tests.support.prerequisites import require_release

pytestmark = [pytest.mark.system, pytest.mark.timeout(300)]

NODE_ID = "7c9e6679-7425-40de-944b-e07fc1f90ae7"


def server(data_dir):
    return running("server", server=True, bootstrap=True, node_id=NODE_ID, data_dir=str(data_dir))


async def copy(source, target):
    assert await asyncio.to_thread(main, ["store", "copy", str(source), str(target)]) == 0


async def test_indexes_rise_from_a_backup_of_0_9_2_to_one_of_this_release(
    tmp_path, tmp_path_factory, ports
):
    """An operator makes a backup before an upgrade and one after it, and restores them in turn.

    A blocking read with an index of the first restore sees the second at once. Another system that
    keeps the highest ``ModifyIndex`` as a fence accepts the next leader.
    """
    source = os.environ.get("GOSSIP_0_9_2_BIN", "0a6f2f3b")
    release = require_release(source, tmp_path_factory)
    data = tmp_path / "data"
    flags = [f"-node-id={NODE_ID}"]
    old = our_agent(
        "server", ports=ports, folder=tmp_path, server=True, command=release, arguments=flags
    )
    try:
        await old.restart(within=90)
        await old.call("PUT", "/v1/kv/leader", b"before", within=60)
        await old.process.stop(within=60)
    finally:
        await old.process.close()
    # The last word is the command of an installed program, but the module for a commit's launcher.
    gossip = release[:-1] if "/" in source else release
    backup = [*gossip, "store", "copy", data, tmp_path / "before.db"]
    await asyncio.to_thread(subprocess.run, backup, check=True)
    async with server(data) as upgraded:
        await upgraded.put("/v1/kv/leader", b"after")
        await copy(data, tmp_path / "after.db")

    await copy(tmp_path / "before.db", f"{tmp_path}/first/")
    async with server(tmp_path / "first") as first:
        assert (await first.get("/v1/kv/leader?raw")).text == "before"
        await first.put("/v1/kv/leader", b"one")
        fence = (await first.get("/v1/kv/leader")).json[0]["ModifyIndex"]
    await copy(tmp_path / "after.db", f"{tmp_path}/second/")

    async with server(tmp_path / "second") as second:
        read = await second.ask("GET", f"/v1/kv/leader?raw&index={fence}&wait=10m", seconds=60)
        assert read.text == "after"
        await second.put("/v1/kv/leader", b"two")
        assert (await second.get("/v1/kv/leader")).json[0]["ModifyIndex"] > fence
