"""A server refuses an etcd that has started without its data. See also `test_outdated_store`."""

import asyncio
import json
import shutil

import pytest

from agent.cli import main
from agent.config.etcd import EtcdSettings
from agent.leadership.seen_revision import FILE, SeenRevision
from agent.store import transfer
from agent.store.etcd import advice
from agent.store.etcd.client import encode, span
from agent.store.etcd.seen import Seen
from gossip.errors import ConfigError, GossipError
from tests import ROOT
from tests.support.agents import eventually
from tests.support.etcd import begin_empty, etcd_cluster, follow_advice, opened, put, swap_disk
from tests.support.forwarding import join, server

HEALTH = "/v1/operator/autopilot/health"
SETTINGS = EtcdSettings("etcd://127.0.0.1:1,127.0.0.1:2")
OWN = ("a", "id of a")


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def start(etcd, tmp_path):
    """Starts the server, always on the same data directory."""

    def start(name="a", dc="dc1", **settings):
        return server(name, dc, **{"store": etcd.url(), "data_dir": f"{tmp_path}/a"} | settings)

    return start


async def write(one, value=b"1"):
    await eventually(lambda: one.agent.leads, within=30)
    assert (await one.put("/v1/kv/k", value)).json is True


async def use(start):
    async with start() as a:
        await write(a)


async def refusal(start):
    with pytest.raises(ConfigError) as caught:
        async with start():
            pass
    return str(caught.value)


async def noticed(one, caplog):
    """Wait for the refusal of a running server, and return its log."""
    await eventually(lambda: "gossip store restored" in caplog.text, within=30)
    await eventually(lambda: one.store.engine.barrier.is_down)
    return caplog.text


async def resumed(one):
    await eventually(lambda: not one.store.engine.barrier.is_down, within=30)


@pytest.mark.system
async def test_a_stopped_server_refuses_a_wiped_etcd_until_one_command(etcd, start, capsys):
    await use(start)
    await swap_disk(etcd, keep_as="disk")
    assert "etcd has lost its store" in await refusal(start)
    assert await follow_advice(await refusal(start), "restored") == 0
    output = capsys.readouterr()
    assert "began an empty one" in output.out
    assert "Warning" not in output.out
    assert "are given up" in output.err
    assert "anybody can run `gossip acl bootstrap`" in output.err
    async with start() as a:
        assert (await a.get("/v1/kv/k")).status == 404


@pytest.mark.system
async def test_restored_needs_begin_empty_until_the_empty_store_is_used(etcd, capsys):
    async def restored(*flags, status=0):
        assert await asyncio.to_thread(main, ["store", "restored", *flags, etcd.url()]) == status
        return capsys.readouterr()

    assert "add -begin-empty" in (await restored(status=1)).err
    assert "kvs" not in await etcd.members[0].call("kv/range", span(b"gossip/"))
    first = await restored("-begin-empty")
    assert "add -begin-empty" in (await restored(status=1)).err
    again = await restored("-begin-empty")
    assert again.out.startswith("Indexes continue at")
    assert again.err == first.err
    assert again.err.startswith("Warning: ")
    assert "etcdctl" not in again.err  # etcd 3.6 restores only with etcdutl

    async with opened(etcd.url()) as store:
        await store.write(put("k"))
    assert (await restored()).err == (await restored("-begin-empty")).err == ""
    async with opened(etcd.url()) as store:
        assert store.keys.get("k")


@pytest.mark.system
async def test_the_warning_of_restored_is_a_field_of_its_one_json_document(etcd, capsys):
    command = ["store", "restored", "-begin-empty", "-format=json", etcd.url()]
    for is_first in (True, False):
        assert await asyncio.to_thread(main, command) == 0
        output = capsys.readouterr()
        assert output.err == ""
        result = json.loads(output.out)
        assert result["Begun"] is is_first
        assert "are given up" in result["Warning"]
        assert not result["Warning"].startswith("Warning")


@pytest.mark.system
async def test_a_running_server_keeps_its_copy_until_the_disk_is_back(etcd, start, caplog):
    async with start() as a:
        await write(a)
        await swap_disk(etcd, keep_as="disk")
        await noticed(a, caplog)
        for _ in range(
            a.store.engine.follower.last_revision
        ):  # another program raises the revision
            await etcd.members[0].call("kv/put", {"key": encode(b"other")})
        with pytest.raises(GossipError, match="lost its store"):
            await a.store.engine.follower.load()
        assert (await a.get("/v1/kv/k?stale&raw")).json == 1
        assert (await a.get("/v1/kv/k")).status == (await a.put("/v1/kv/k")).status == 500
        health = await a.get(HEALTH)
        assert health.status == 429
        assert "etcd has lost its store" in health.json["Servers"][0]["Problem"]
        await swap_disk(etcd, keep_as="empty", use="disk")
        await resumed(a)
        assert (await a.get("/v1/kv/k?raw")).json == 1
        assert (await a.get(HEALTH)).json["Servers"][0]["Problem"] == ""
    assert caplog.text.count("gossip store restored") == 1


@pytest.mark.system
@pytest.mark.parametrize("action", ["restored", "copy"])
async def test_a_running_server_takes_the_store_that_a_command_makes(
    etcd, start, caplog, tmp_path, action
):
    backup = tmp_path / "backup.db"
    async with start() as a:
        await write(a)
        await transfer.copy(EtcdSettings(etcd.url()), backup, print)
        before = a.store.index
        await swap_disk(etcd, keep_as="disk")
        assert await follow_advice(await noticed(a, caplog), action, BACKUP=backup) == 0
        await resumed(a)
        assert (await a.get("/v1/kv/k")).status == (200 if action == "copy" else 404)
        assert a.store.index > before


@pytest.mark.system
async def test_an_etcd_that_came_up_after_the_server_is_noted_too(etcd, start, tmp_path):
    process = etcd.members[0].process
    await process.kill()
    async with start() as a:
        await process.start()
        await write(a)
        await eventually((tmp_path / "a" / FILE).exists)  # also without an orderly stop
    await swap_disk(etcd, keep_as="disk")
    assert "etcd has lost its store" in await refusal(start)


@pytest.mark.system
async def test_an_outdated_catalog_is_not_advised_without_a_warning(etcd, start, tmp_path):
    await use(start)
    (tmp_path / "a/catalog.db").touch()
    await swap_disk(etcd, keep_as="disk")
    text = await refusal(start)
    assert text.index("catalog.db exists") < text.index("do not copy it") < text.index(advice.LOST)


@pytest.mark.system
async def test_deleted_records_are_a_lost_store(etcd, start, caplog):
    async with start() as a:
        await write(a)
        await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
        text = await noticed(a, caplog)
        assert (await a.get("/v1/kv/k?stale&raw")).json == 1
        assert await follow_advice(text, "restored") == 0
        await resumed(a)
        await write(a)
    await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
    assert await follow_advice(await refusal(start), "restored") == 0
    await use(start)


@pytest.mark.system
async def test_the_writes_of_other_programs_hide_no_loss(etcd, start):
    await use(start)
    await swap_disk(etcd, keep_as="disk")
    for _ in range(40):
        await etcd.members[0].call("kv/put", {"key": encode(b"other")})
    assert advice.LOST in await refusal(start)


@pytest.mark.system
async def test_a_new_url_a_clone_and_a_new_datacenter_begin_a_store(etcd, start, tmp_path):
    await use(start)
    for copy in ("moved", "clone"):
        shutil.copytree(tmp_path / "a", tmp_path / copy)
    for name, copy in (("a", "moved"), ("b", "clone")):
        async with (
            etcd_cluster(tmp_path / f"etcd-{copy}") as other,
            start(name, store=other.url(), data_dir=str(tmp_path / copy)) as one,
        ):
            await write(one)
    await swap_disk(etcd, keep_as="disk")
    async with start(dc="dc2") as a:
        await write(a)


@pytest.mark.system
async def test_a_snapshot_is_accepted_only_after_restored(etcd, start):
    folder = etcd.members[0].folder
    await use(start)
    shutil.copytree(folder / "data", folder / "snapshot")
    async with start() as a:
        await write(a, b"2")
    await swap_disk(etcd, keep_as="disk", use="snapshot")
    text = await refusal(start)
    assert "lacks writes" in text
    assert await follow_advice(text, "restored") == 0
    async with start() as a:
        assert (await a.get("/v1/kv/k?raw")).json == 1


@pytest.mark.system
@pytest.mark.parametrize("remedy", ["disk", "copy", "restored"])
async def test_a_store_that_a_new_server_began_is_refused(etcd, start, tmp_path, remedy):
    backup, new = tmp_path / "backup.db", {"name": "new", "data_dir": f"{tmp_path}/new"}
    await use(start)
    await transfer.copy(EtcdSettings(etcd.url()), backup, print)
    await swap_disk(etcd, keep_as="disk")
    async with start(**new) as one:
        for number in range(20):  # beyond the index of the lost store
            await one.put("/v1/agent/service/register", b'{"Name": "s%d"}' % number)
        await eventually(lambda: len(one.store.catalog.services()) >= 20, within=30)
    text = await refusal(start)

    if remedy == "disk":
        await swap_disk(etcd, keep_as="empty", use="disk")
    else:
        assert await follow_advice(text, remedy, BACKUP=backup) == 0

    async with start() as a, start(**new) as b:
        for one in (a, b):
            assert (await one.get("/v1/kv/k")).status == (404 if remedy == "restored" else 200)


@pytest.mark.system
async def test_a_new_server_exits_beside_one_that_has_the_lost_store(etcd, start, tmp_path, caplog):
    new = {"name": "new", "data_dir": f"{tmp_path}/new"}
    async with start() as a:
        await write(a)
        await swap_disk(etcd, keep_as="disk")
        await noticed(a, caplog)
        async with start(**new) as b:
            await join(b, a)
            assert await asyncio.wait_for(b.agent.finished, 30) == 1
        assert "Follow the steps in the log of a" in caplog.text
        await eventually(lambda: "Stop any such server" in caplog.text, within=30)
        assert (await a.get("/v1/kv/k?stale&raw")).json == 1

        await swap_disk(etcd, keep_as="empty", use="disk")

        await resumed(a)
        await eventually(lambda: "glost" not in a.agent.cluster.local_member().tags)
        async with start(**new) as b:
            assert (await b.get("/v1/kv/k?raw")).json == 1


@pytest.mark.system
async def test_the_note_follows_the_writes_of_a_server_that_may_be_killed(start, tmp_path):
    async with start() as a:
        for value in (b"1", b"2"):
            await write(a, value)
            await eventually(
                lambda: json.loads((tmp_path / "a" / FILE).read_text())["index"] == a.store.index
            )


@pytest.mark.system
async def test_a_damaged_note_refuses_only_an_empty_etcd(etcd, start, tmp_path):
    note = tmp_path / "a" / FILE
    await use(start)
    note.write_text("{")
    await use(start)
    assert json.loads(note.read_text())["format"] == 1
    note.write_text("{")
    await swap_disk(etcd, keep_as="disk")
    assert "etcd has lost its store" in await refusal(start)


@pytest.mark.parametrize("text", [b"", b"\xff", b"[]", b'{"format": 2}', b"[" * 100_000], ids=len)
def test_an_unreadable_note_shows_that_there_was_a_store(tmp_path, caplog, text):
    (tmp_path / FILE).write_bytes(text)
    assert SeenRevision(tmp_path, SETTINGS, OWN).at_start.revision
    assert "cannot read etcd's noted revision" in caplog.text


def test_the_note_of_0_9_2_opens():
    folder = ROOT / "tests/data/agent-0.9.2"
    identity = ("server", "0baa8bf1-25e8-4412-b142-3497aecbe57b")

    seen = SeenRevision(folder, EtcdSettings("etcd://127.0.0.1:2379"), identity).at_start

    assert (seen.revision, seen.index, seen.identity) == (14, 0, None)


def test_the_note_of_0_9_9_opens():
    folder = ROOT / "tests/data/agent-0.9.9"
    identity = ("server", "0689f0c5-79a6-4b8d-8428-08427ba055c6")

    seen = SeenRevision(folder, EtcdSettings("etcd://127.0.0.1:2379"), identity).at_start

    assert seen == Seen(7, 4, "b765eadf5eb5aad8")


async def test_the_note_keeps_the_order_of_the_writers(tmp_path):
    writers = {"b": "x@4", "a": "y@5"}
    await SeenRevision(tmp_path, SETTINGS, OWN).note(Seen(9, 5, "x", writers=writers))
    assert [*SeenRevision(tmp_path, SETTINGS, OWN).at_start.writers.items()] == [*writers.items()]


async def test_the_note_is_renewed_for_our_writes_and_not_for_those_of_other_programs(tmp_path):
    seen, found = SeenRevision(tmp_path, SETTINGS, OWN), []
    for one in (Seen(10, 5, "x"), Seen(19, 5, "x"), Seen(20, 6, "x"), Seen(3, 6, "y")):
        await seen.note(one)
        found.append(SeenRevision(tmp_path, EtcdSettings("etcd://127.0.0.1:2"), OWN).at_start)
    assert [one.revision for one in found] == [10, 10, 20, 3]
    assert found[-1] == Seen(3, 6, "y")


async def test_a_note_that_cannot_be_written_is_logged_once(tmp_path, caplog):
    seen = SeenRevision(tmp_path, SETTINGS, OWN)
    (tmp_path / FILE).mkdir()
    for revision in (1, 2):
        await seen.note(Seen(revision, revision, "x"))
    assert caplog.text.count("cannot note") == 1


def test_advised_commands_log_in_as_the_server_does_without_its_password():
    text = advice.lost(EtcdSettings("etcds://e", "west", "u", "secret", "/my ca.pem"))
    flags = "-datacenter=west -user=u -password-file=PASSWORD_FILE '-ca-file=/my ca.pem'"
    assert f"`gossip store restored {flags} -begin-empty etcds://e`" in text
    assert "secret" not in text


@pytest.mark.parametrize(
    ("identity", "revision"), [(("a", "new"), 9), (("b", OWN[1]), 9), (("b", "new"), 0)]
)
async def test_only_a_clone_ignores_the_note(tmp_path, identity, revision):
    await SeenRevision(tmp_path, SETTINGS, OWN).note(Seen(9, 5, "x"))
    assert SeenRevision(tmp_path, SETTINGS, identity).at_start.revision == revision


@pytest.mark.system
@pytest.mark.parametrize("has_served", [False, True])
async def test_a_backup_can_follow_a_premature_empty_store(etcd, start, tmp_path, has_served):
    backup, target = tmp_path / "backup.db", EtcdSettings(etcd.url())
    await use(start)
    await transfer.copy(target, backup, print)
    await swap_disk(etcd, keep_as="disk")
    await begin_empty(etcd.url())
    if has_served:
        async with start() as a:
            await eventually(a.store.catalog.nodes, within=30)
    await transfer.copy(backup, target, print, replace_unused=has_served)
    async with start() as a:
        assert (await a.get("/v1/kv/k?raw")).json == 1


@pytest.mark.system
async def test_a_forgotten_datacenter_begins_no_store(etcd, capsys):
    def restored(*flags):
        return asyncio.to_thread(main, ["store", "restored", "-begin-empty", *flags, etcd.url()])

    assert await restored("-datacenter=west") == 0
    assert await restored() == 1
    assert "name yours with -datacenter" in capsys.readouterr().err
    assert await restored("-datacenter=dc1") == 0
