"""A server moves between its file and etcd, and no advice on the way loses a write."""

import asyncio
import re
import shlex
import subprocess
import sys

import pytest

from agent.cli import main
from agent.config.etcd import EtcdSettings
from agent.daemon.data_dir import data_dir
from agent.store import transfer
from agent.store.etcd.client import encode, span
from agent.store.mirror import Mirror
from gossip.errors import ConfigError, GossipError
from tests.support.etcd import etcd_cluster, opened, put
from tests.support.forwarding import server

pytestmark = pytest.mark.system


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


def start(data, etcd=None):
    how = {"store": etcd.url()} if etcd else {"bootstrap": True}
    return server("s", "dc1", data_dir=str(data), **how)


@pytest.fixture
async def data(etcd, tmp_path):
    """A data directory whose server has come to etcd, and whose file is a fresh copy from there."""
    async with opened(tmp_path / "first/catalog.db") as store:
        await store.write(put("a"))
    await transfer.copy(tmp_path / "first/catalog.db", EtcdSettings(etcd.url()), print)
    async with start(tmp_path / "s", etcd) as one:
        await one.put("/v1/kv/b")
    await transfer.copy(EtcdSettings(etcd.url()), tmp_path / "s/catalog.db", print)
    return tmp_path / "s"


async def keys(data, etcd=None):
    async with start(data, etcd) as one:
        return (await one.get("/v1/kv/?keys")).json


async def test_a_copy_that_was_never_served_is_no_reason_to_refuse(etcd, data):
    (file := data / "catalog.db").unlink()
    async with opened(etcd.url()) as other:
        await other.write(put("later"))
    await transfer.copy(EtcdSettings(etcd.url()), file, print)

    assert not transfer.has_newer_writes(file, Mirror(print), seen_index=1)


async def follow(text, etcd, data):
    """Run each command of the numbered steps."""
    for command in re.findall("`(.*?)`", text[text.index("1. Stop all servers") :]):
        program, *words = shlex.split(command.replace("DATA_DIR", str(data)))
        if program == "etcdctl":
            await etcd.members[0].call("kv/deleterange", span(words[-1].encode()))
        else:
            assert await asyncio.to_thread(main, words) == 0
    for file in data.glob("catalog.*"):
        file.rename(data.parent / file.name)


@pytest.mark.parametrize(
    ("method", "key", "adviser", "expected"),
    [("PUT", "c", "copy", ["a", "b", "c"]), ("DELETE", "b", "server", ["a"])],
)
async def test_etcd_is_refused_after_a_write_to_the_file(
    etcd, data, monkeypatch, *, method, key, adviser, expected
):
    monkeypatch.chdir(data.parent)
    async with start(data) as one:
        await one.ask(method, f"/v1/kv/{key}")
    async with opened(etcd.url()) as other:
        await other.write(put("a"))
    for _ in range(2):
        with pytest.raises(ConfigError, match="would serve etcd without") as caught:
            await keys(data, etcd)
    assert await keys(data) == expected
    if adviser == "copy":
        with pytest.raises(GossipError, match="etcd is outdated") as caught:
            await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)

    await follow(str(caught.value), etcd, data)

    assert await keys(data, etcd) == expected


async def test_the_file_is_refused_after_a_write_to_etcd(etcd, data):
    assert await keys(data) == ["a", "b"]
    async with start(data, etcd) as one:  # no user has written to the file
        await one.put("/v1/kv/c")
    for _ in range(2):
        with pytest.raises(ConfigError, match="last ran on etcd"):
            await keys(data)
        assert await keys(data, etcd) == ["a", "b", "c"]

    for file in data.glob("catalog.*"):
        file.unlink()
    await transfer.copy(EtcdSettings(etcd.url()), data / "catalog.db", print)
    assert await keys(data) == ["a", "b", "c"]


async def test_a_backup_advises_no_move_under_a_running_server(tmp_path):
    def back_up():  # SQLite's locks tell only processes apart
        command = [sys.executable, "-m", "agent", "store", "copy", data, tmp_path / "backup.db"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stderr

    data = tmp_path / "s"
    with data_dir(str(data)):
        async with opened(data / "catalog.db") as store:
            await store.write(put("old"))
        async with opened(data / "catalog.db") as store:
            await store.write(put("new"))
            (data / "catalog.db-wal").unlink()
            text = await asyncio.to_thread(back_up)
            assert "Stop that server with SIGTERM, start it again" in text
            assert "&&" not in text
        async with opened(data / "catalog.db"):
            assert await asyncio.to_thread(back_up) == ""
    async with opened(tmp_path / "backup.db") as store:
        assert [one.key for one in store.keys.tree("")] == ["new", "old"]


async def test_only_the_keys_of_others_ask_for_the_datacenter(etcd):
    settings, member = EtcdSettings(etcd.url()), etcd.members[0]
    await member.call("kv/put", {"key": encode(b"gossip/dc1/t/left-by-a-server")})
    for other in (b"gossip/dc0/last", b"gossip/dc10/last"):
        await member.call("kv/put", {"key": encode(other)})
        with pytest.raises(GossipError, match="name yours"):
            await transfer.mark_restored(settings, is_named=False, begin_empty=True)
        await member.call("kv/deleterange", span(other))
    assert (await transfer.mark_restored(settings, is_named=False, begin_empty=True)).is_begun


@pytest.mark.parametrize("is_linked", [False, True])
async def test_a_link_hides_no_running_server(etcd, tmp_path, capsys, is_linked):
    catalog, link = tmp_path / "s/catalog.db", tmp_path / "link.db"
    async with opened(tmp_path / "disk/real.db" if is_linked else catalog):
        pass
    link.symlink_to("s/catalog.db")
    command = ["store", "copy", str(link), etcd.url()]
    with data_dir(str(catalog.parent)):
        if is_linked:
            catalog.symlink_to(tmp_path / "disk/real.db")
        assert await asyncio.to_thread(main, command) == 1
        assert "server is running" in capsys.readouterr().err
    assert await asyncio.to_thread(main, command) == 0
