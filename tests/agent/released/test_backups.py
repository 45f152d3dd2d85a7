"""Programs that hold an index while their server is restored."""

import asyncio
import json
import shutil

import pytest

from agent.cli import main
from tests.support.agents import running
from tests.support.released_data import unpack

pytestmark = pytest.mark.slow


async def copy(source, target):
    assert await asyncio.to_thread(main, ["store", "copy", str(source), str(target)]) == 0


@pytest.mark.parametrize("version", ["0.9.2", "0.9.8"])
async def test_indexes_rise_from_an_older_backup_to_one_of_this_release(version, tmp_path):
    """An operator makes a backup before an upgrade and one after it, and restores them in turn.

    A blocking read with an index of the first restore sees the second at once. Another system that
    keeps the highest ``ModifyIndex`` as a fence accepts the next leader.
    """
    saved = unpack(version, "pool.tar.gz", tmp_path)
    data = saved / "server"
    shutil.rmtree(data / "serf")  # its snapshots name addresses that a real agent would dial
    for record in data.glob("owner*"):  # they would reveal that the keyrings went with them
        record.unlink()
    node_id = json.loads((saved / "facts.json").read_text())["node_id"]

    def server(folder):
        return running("server", server=True, bootstrap=True, node_id=node_id, data_dir=str(folder))

    async with server(data) as upgraded:
        await upgraded.put("/v1/kv/leader", b"after")
        await copy(data, tmp_path / "after.db")

    await copy(saved / "backup.db", f"{tmp_path}/first/")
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
