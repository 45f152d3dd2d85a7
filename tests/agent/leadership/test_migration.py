"""A server with a catalog file meets servers on etcd, in the right order and in wrong ones."""

import asyncio
import json
import re
import shutil
from pathlib import Path

import pytest

from agent.cli import main
from agent.config.etcd import EtcdSettings
from agent.daemon.data_dir import data_dir
from agent.leadership import shared
from agent.leadership.reconcile import Reconciler
from agent.leadership.shared import SharedServer
from agent.store import transfer
from agent.store.etcd.client import span
from agent.store.etcd.unused import BEGUN
from gossip import MemberStatus
from gossip.errors import ConfigError, GossipError
from tests.support.agents import eventually, running
from tests.support.etcd import etcd_cluster, follow_advice, opened, put
from tests.support.forwarding import KEY, join, join_wan, server

pytestmark = pytest.mark.system

HEALTH = "/v1/operator/autopilot/health"
ACLS = {"acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_master_token": "master"}


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def data(tmp_path):
    """The data directory of the stopped server `old`, in which the key k is 1."""
    async with server("old", "dc1", bootstrap=True, data_dir=str(tmp_path / "old")) as old:
        await old.put("/v1/kv/k", b"1")
    return tmp_path / "old"


def on_file(data):
    return server("old", "dc1", bootstrap=True, data_dir=str(data))


async def leads(one):
    await eventually(lambda: one.agent.leads, within=30)


@pytest.mark.parametrize("acls", [{}, ACLS], ids=["open", "acls"])
async def test_a_spare_exits_and_its_steps_lose_nothing(etcd, tmp_path, caplog, acls):
    data, read = tmp_path / "old", "/v1/kv/k?raw&token=app"
    token = {"ID": "app", "Rules": 'key "" { policy = "write" }'}
    async with (
        server("old", "dc1", KEY, bootstrap=True, data_dir=str(data), **acls) as old,
        server("spare", "dc1", KEY, store=etcd.url(), **acls) as spare,
    ):
        await old.put("/v1/acl/create?token=master", json.dumps(token).encode())
        assert (await old.put("/v1/kv/k?token=app", b"1")).json is True
        await leads(spare)
        await join(spare, old)
        assert await asyncio.wait_for(spare.agent.finished, 10) == 1
        await eventually(lambda: len(old.agent.servers.of("dc1")) == 2)
        await old.agent.leading.judge()
        await Reconciler(spare.agent.cluster, spare.store, "dc1", is_isolated=bool).full_pass()
        assert (await old.get(read)).json == 1
    assert "bootstrap mode" not in caplog.text
    assert await follow_advice(caplog.text, "copy", DATA_DIR=data) == 0
    async with server("old", "dc1", KEY, store=etcd.url(), data_dir=str(data), **acls) as old:
        assert (await old.put("/v1/kv/k?token=app", b"2")).json is True
        # The message of a second spare must not undo the migration.
        assert await follow_advice(caplog.text, "copy", DATA_DIR=data) == 1
        assert (await old.get(read + "&consistent")).json == 2


async def test_clients_stay_with_the_server_that_has_the_data(etcd, data):
    async with (
        on_file(data) as old,
        server("spare", "dc1", store=etcd.url()) as spare,
        running("client") as client,
    ):
        await eventually(lambda: spare.agent.cluster.local_member().tags["glead"][-1] == "1")
        for one in (spare, client):
            await join(one, old)
        await eventually(lambda: len(client.agent.servers.of("dc1")) == 2)
        assert [(await client.get("/v1/kv/k?raw")).json for _ in range(10)] == [1] * 10


async def test_the_old_server_does_not_ignore_its_catalog_for_an_unused_store(etcd, data):
    def on_etcd():
        return server("old", "dc1", store=etcd.url(), data_dir=str(data))

    async with server("spare", "dc1", store=etcd.url()) as spare:
        await leads(spare)
        with pytest.raises(ConfigError, match="old has the data") as caught:
            async with on_etcd():
                pass
        with pytest.raises(GossipError, match="Add -replace-unused"):
            await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
        assert await follow_advice(str(caught.value), "copy") == 0  # though the spare still runs
        await eventually(lambda: spare.store.keys.get("k"))
        async with on_etcd() as old:
            assert (await old.get("/v1/kv/k?raw")).json == 1


@pytest.mark.parametrize("has_key", [False, True])
async def test_a_stray_server_steps_down_for_the_servers_on_etcd(etcd, has_key):
    async with server("a", "dc1", store=etcd.url()) as a:
        await leads(a)
        if has_key:
            await a.put("/v1/kv/k", b"1")
        async with server("stray", "dc1", bootstrap=True) as stray:
            await join(stray, a)
            await eventually(lambda: stray.agent.stepped_down_for == "a")
            assert (await stray.get("/v1/kv/k")).status == (200 if has_key else 404)
            assert (a.agent.finished.done(), a.agent.stepped_down_for) == (False, "")


async def test_a_store_whose_keys_were_deleted_is_not_unused_again(etcd, data):
    async with server("a", "dc1", store=etcd.url()) as a:
        await leads(a)
        await a.put("/v1/kv/other")
        await eventually(lambda: BEGUN not in a.store.engine.follower.markers)
        await a.ask("DELETE", "/v1/kv/other")
        async with on_file(data) as old:
            await join(old, a)
            await eventually(lambda: old.agent.stepped_down_for == "a")
        assert not a.agent.finished.done()


async def test_a_store_with_a_key_is_never_replaced(etcd, data):
    async with opened(etcd.url()) as store:  # no server deletes the marker here
        await store.write(put("mine"))
    with pytest.raises(GossipError, match="so it stays"):
        await transfer.copy(
            data / "catalog.db", EtcdSettings(etcd.url()), print, replace_unused=True
        )


async def test_the_retired_server_serves_nothing_outdated_and_the_way_back_works(
    etcd, data, tmp_path
):
    await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
    async with server("a", "dc1", store=etcd.url()) as a, on_file(data) as old:
        await leads(a)
        await a.put("/v1/kv/k", b"2")
        await join(old, a)
        await eventually(lambda: not old.agent.leads)
        assert (await old.get("/v1/kv/k?raw")).json == 2
    await transfer.copy(EtcdSettings(etcd.url()), tmp_path / "back/catalog.db", print)
    async with on_file(tmp_path / "back") as back:
        assert (await back.get("/v1/kv/k?raw")).json == 2


async def test_two_leaders_fail_the_health_report(etcd, tmp_path):
    async with (
        etcd_cluster(tmp_path / "other") as other,
        server("a", "dc1", store=etcd.url()) as a,
        server("b", "dc1", store=other.url()) as b,
    ):
        await join(b, a)
        await eventually(lambda: a.agent.leads and b.agent.leads, within=30)
        await eventually(lambda: len(a.agent.servers.of("dc1")) == 2)
        for one in (a, b):
            health = await one.get(HEALTH)
            assert health.status == 429
            assert all("leads too" in each["Problem"] for each in health.json["Servers"])


async def test_the_last_release_can_read_the_head_of_a_begun_store(etcd):
    """It calls a head with any other field damaged, which would prevent a downgrade."""
    async with opened(etcd.url()) as store:
        fields = set(json.loads(store.engine.replica.head.encode()))
    assert fields == {"format", "index", "id", "after", "puts", "writers", "restored", "copying"}


@pytest.mark.parametrize("is_announced", [False, True])
async def test_a_spare_exits_while_the_stopped_server_is_listed(etcd, data, caplog, is_announced):
    async with running("client") as client:
        async with on_file(data) as old:
            await join(client, old)
            if is_announced:
                await old.agent.absence.promise_return(600)
        await eventually(lambda: client.agent.cluster.count(MemberStatus.FAILED), within=30)
        async with server("spare", "dc1", store=etcd.url()) as spare:
            await join(spare, client)
            assert await asyncio.wait_for(spare.agent.finished, 20) == 1
        assert "`gossip force-leave old`" in caplog.text

        await client.put("/v1/agent/force-leave/old")
        async with server("other", "dc1", store=etcd.url()) as other:
            await join(other, client)
            await leads(other)
            assert (await other.put("/v1/kv/k")).json is True
            assert not other.agent.finished.done()


async def test_a_client_spares_the_empty_store_of_servers_that_have_not_heard_of_the_old_one(
    etcd, data, monkeypatch
):
    monkeypatch.setattr(SharedServer, "_skipped_migration", lambda *_: "")
    async with running("client") as client:
        async with on_file(data) as old:
            await join(client, old)
        await eventually(lambda: client.agent.cluster.count(MemberStatus.FAILED), within=30)
        async with server("a", "dc1", store=etcd.url()) as a:
            await leads(a)
            async with server("follower", "dc1", store=etcd.url()) as follower:
                for spare in (follower, a):
                    await join(client, spare)
                    assert (await client.get("/v1/kv/k?stale")).status == 500
                    assert (await client.put("/v1/kv/new")).status == 500

                await client.put("/v1/agent/force-leave/old")
                assert (await client.put("/v1/kv/new")).json is True


async def test_a_client_uses_the_copied_store_while_the_old_server_is_listed(etcd, data):
    async with running("client") as client:
        async with on_file(data) as old:
            await join(client, old)
        await eventually(lambda: client.agent.cluster.count(MemberStatus.FAILED), within=30)
        await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
        async with server("a", "dc1", store=etcd.url()) as a:
            await join(client, a)
            assert (await client.get("/v1/kv/k?raw")).json == 1


async def test_an_external_node_counts_as_use(etcd, data):
    async with server("a", "dc1", store=etcd.url()) as a:
        await leads(a)
        await a.put("/v1/catalog/register", b'{"Node": "db", "Address": "192.0.2.1"}')
        await eventually(lambda: BEGUN not in a.store.engine.follower.markers)
        async with on_file(data) as old:
            await join(old, a)
            await eventually(lambda: old.agent.stepped_down_for == "a")
        assert not a.agent.finished.done()


@pytest.mark.parametrize("user", ["client", "external"])
async def test_a_store_that_has_long_served_others_does_not_yield_to_a_retired_server(
    etcd, data, monkeypatch, user
):
    monkeypatch.setattr(shared, "NEW_FOR", 0.0)
    node = {"Node": "db", "Address": "192.0.2.1", "ID": "40e4a748-2192-161a-0510-9bf59fe950b5"}
    async with server("a", "dc1", store=etcd.url()) as a, running("client") as client:
        await leads(a)
        if user == "client":
            await join(client, a)
        else:
            await a.put("/v1/catalog/register", json.dumps(node).encode())
        await eventually(lambda: BEGUN not in a.store.engine.follower.markers, within=30)
        async with on_file(data) as old:
            await join(old, a)
            await eventually(lambda: old.agent.stepped_down_for == "a", within=30)
        assert not a.agent.finished.done()


async def test_servers_that_have_long_been_alone_still_yield(etcd, data, monkeypatch):
    async with server("a", "dc1", store=etcd.url()) as a, server("b", "dc1", store=etcd.url()) as b:
        await join(b, a)
        await eventually(lambda: len(list(a.store.catalog.nodes())) == 2, within=30)
        await eventually(lambda: all(len(one.agent.servers.of("dc1")) == 2 for one in (a, b)))
        monkeypatch.setattr(shared, "NEW_FOR", 0.0)
        with pytest.raises(TimeoutError):
            await eventually(lambda: BEGUN not in a.store.engine.follower.markers, within=1)
        async with on_file(data) as old:
            await join(a, old)
            assert await asyncio.wait_for(a.agent.finished, 20) == 1


@pytest.mark.parametrize("purpose", ["migration", "one moment"])
async def test_a_running_server_is_not_copied_to_etcd(etcd, data, tmp_path, capsys, purpose):
    def copy(source):
        return asyncio.to_thread(main, ["store", "copy", str(source), etcd.url()])

    backup = tmp_path / "backup.db"
    with data_dir(str(data)):  # as the daemon does, which leaves the file behind
        async with on_file(data) as old:
            assert await copy(data) == 1
            text = capsys.readouterr().err
            assert "stop it with SIGTERM, and repeat this command" in text
            if purpose == "one moment":
                assert await follow_advice(text, "copy", **{"backup.db": backup}) == 0
                assert await copy(backup) == 0
            await old.put("/v1/kv/k", b"2")
    if purpose == "migration":
        assert await copy(data) == 0

    async with opened(etcd.url()) as store:
        assert store.keys.get("k").value == (b"2" if purpose == "migration" else b"1")


def move_catalog(data, folder):
    folder.mkdir(exist_ok=True)
    for file in data.glob("catalog.*"):
        file.rename(folder / file.name)


@pytest.mark.parametrize(
    ("has_file", "remedy"), [(True, "store"), (True, "copy"), (False, "copy"), (True, "rm")]
)
async def test_bootstrap_after_a_migration_is_refused(etcd, data, tmp_path, has_file, remedy):
    def on_etcd():
        return server("old", "dc1", store=etcd.url(), data_dir=str(data))

    await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
    if not has_file:
        move_catalog(data, tmp_path / "moved")
    async with on_etcd() as old:
        await old.put("/v1/kv/k", b"2")
    with pytest.raises(ConfigError, match="last ran on etcd") as caught:
        async with on_file(data):
            pass
    assert (data / "catalog.db").exists() == has_file

    if remedy == "copy":
        move_catalog(data, tmp_path / "moved")
        assert await follow_advice(str(caught.value), "copy", ETCD_URL=etcd.url()) == 0
    elif remedy == "rm":
        (note,) = re.findall("`rm (.*)`", str(caught.value))
        await asyncio.to_thread(Path(note).unlink)

    async with on_etcd() if remedy == "store" else on_file(data) as old:
        assert (await old.get("/v1/kv/k?raw")).json == (1 if remedy == "rm" else 2)


async def test_a_catalog_that_came_from_etcd_is_no_problem(etcd, tmp_path):
    async with opened(etcd.url()) as store:
        await store.write(put("k"))
    await transfer.copy(EtcdSettings(etcd.url()), tmp_path / "a/catalog.db", print)
    async with server("a", "dc1", store=etcd.url(), data_dir=str(tmp_path / "a")) as a:
        await leads(a)
        assert "never copied" not in (await a.get("/v1/agent/overview")).text


async def test_a_server_on_a_copied_store_does_not_open_its_former_catalog(etcd, data):
    await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
    (data / "leadership.json").write_text('{"since": 1, "term": 1, "leader": "other"}')
    for file in data.glob("catalog.db-*"):
        file.unlink()
    async with server("old", "dc1", store=etcd.url(), data_dir=str(data)):
        assert not list(data.glob("catalog.db-*"))


async def test_a_catalog_that_was_never_copied_is_a_problem_until_it_is(etcd, data, tmp_path):
    async def overview_on_etcd():
        async with server("old", "dc1", store=etcd.url(), data_dir=str(data)) as old:
            await leads(old)
            return (await old.get("/v1/agent/overview")).text

    async with opened(etcd.url()) as store:
        await store.write(put("newer"))
    assert "The catalog.db of old was never copied to etcd" in await overview_on_etcd()

    shutil.move(data / "catalog.db", tmp_path / "catalog.db")
    assert "never copied" not in await overview_on_etcd()
    shutil.move(tmp_path / "catalog.db", data / "catalog.db")

    await etcd.members[0].call("kv/deleterange", span(b"gossip/dc1/"))
    await transfer.copy(data / "catalog.db", EtcdSettings(etcd.url()), print)
    assert "never copied" not in await overview_on_etcd()


@pytest.mark.parametrize("has_key", [True, False])
async def test_a_server_that_stepped_down_names_its_uncopied_keys(etcd, data, has_key):
    async with server("a", "dc1", store=etcd.url()) as a:
        await leads(a)
        await a.put("/v1/kv/newer")
        async with on_file(data) as old:
            if not has_key:
                await old.ask("DELETE", "/v1/kv/k")
            await join(old, a)
            await eventually(lambda: '"a"' in (data / "leadership.json").read_text(), within=30)
        async with server("old", "dc1", store=etcd.url(), data_dir=str(data)) as old:
            assert ("never copied" in (await old.get("/v1/agent/overview")).text) == has_key


async def test_another_datacenter_reaches_one_that_was_rebuilt_on_etcd(etcd, data):
    async with server("far", "west", bootstrap=True) as far:
        async with on_file(data) as old:
            await join_wan(old, far)
        await eventually(lambda: far.agent.wan.cluster.count(MemberStatus.FAILED), within=30)
        async with server("new", "dc1", store=etcd.url()) as new:
            await leads(new)
            await join_wan(new, far)
            assert (await far.get("/v1/catalog/services?dc=dc1")).status == 200
