"""A server refuses a store that lacks writes which it has seen, and no other store."""

import asyncio
import json
import shutil

import pytest

from agent.cli import main
from agent.config.etcd import EtcdSettings
from agent.leadership.seen_revision import FILE, SeenRevision, refuse_outdated_catalog
from agent.model.entries import KeyEntry, NodeEntry, Registration
from agent.store import transfer
from agent.store.catalog_file import INDEX_GAP
from agent.store.etcd import follower
from agent.store.etcd.client import span
from agent.store.etcd.continuity import Found, compare, is_forked
from agent.store.etcd.records import IDENTITY, MAX_WRITERS, Head, name_of
from agent.store.etcd.seen import Seen
from agent.store.etcd.snapshot import Item, Snapshot
from agent.store.etcd.unused import BEGUN
from agent.store.writes import KeyOperation
from gossip.errors import ConfigError
from tests.support.agents import eventually
from tests.support.etcd import (
    begin_empty,
    contents,
    etcd_cluster,
    follow_advice,
    opened,
    put,
    swap_disk,
)
from tests.support.forwarding import join, server

CLOCK = 1_798_833_752_929_400
OWN = ("a", "id of a")
NODE_ID = "40e4a748-2192-161a-0510-9bf59fe950b5"


def judged(seen, identity, head, *, known=None, revision=50, is_begun=False):
    markers = [Item(IDENTITY, identity.encode(), "", 1)] if identity else []
    if is_begun:
        markers.append(Item(BEGUN, b"1", "", 1))
    return compare(seen, known or Head(0), Snapshot(b"", revision, head, markers=markers), head)


@pytest.mark.parametrize(
    ("identity", "head", "found"),
    [
        ("X", Head(20, "last"), Found.SAME),
        ("X", Head(25), Found.SAME),
        ("X", Head(10), Found.LOSS),
        ("Y", Head(3), Found.LOSS),
        ("Y", Head(25), Found.LOSS),
        ("", Head(25), Found.LOSS),  # begun by release 0.9.8
        ("X", Head(CLOCK, restored=CLOCK), Found.SUCCESSOR),
        ("Y", Head(CLOCK), Found.SUCCESSOR),
        ("", Head(CLOCK), Found.SUCCESSOR),
    ],
)
@pytest.mark.parametrize("known", [Head(0), Head(20, "last")], ids=["starting", "running"])
def test_the_history_of_the_docstring(identity, head, found, known):
    assert judged(Seen(40, 20, "X"), identity, head, known=known) is found


def written(head, writers, *, by_0_9_9=False):
    """Return the head after one transaction of each writer."""
    for writer in writers:
        head = head.successor(head.index + 1, 1, writer)
        if by_0_9_9:
            head.id = head.writers[writer] = head.id.partition("@")[0]
    return head


def seen_at(head):
    return Seen(40, head.index, "X", writers=head.writers)


RUNS = [f"run {number}" for number in range(MAX_WRITERS)]
DISKS = {
    "new": Head(10),
    "W has written": written(Head(9), "W"),
    "restored": written(Head(CLOCK, restored=CLOCK), "W"),
    "many starts": written(Head(), RUNS),
    "many starts of 0.9.9": written(Head(), RUNS, by_0_9_9=True),
}


@pytest.mark.parametrize("disk", DISKS.values(), ids=DISKS)
@pytest.mark.parametrize("by_0_9_9", [False, True])
def test_the_last_writer_shows_an_outdated_disk(disk, by_0_9_9):
    seen = seen_at(written(disk, "WW"))
    assert judged(seen, "X", written(disk, "NNNNN", by_0_9_9=by_0_9_9)) is Found.LOSS


@pytest.mark.parametrize("disk", DISKS.values(), ids=DISKS)
@pytest.mark.parametrize("old", ["", "W", "the others", "W and the others"])
def test_no_later_writer_of_any_release_makes_a_store_outdated(disk, old):
    noted = written(disk, "W", by_0_9_9="W" in old)
    for later in ("", "W", "N", "WN", "NW", RUNS[1:], RUNS, ["W", *RUNS, *RUNS]):
        head = noted
        for writer in later:
            head = written(head, [writer], by_0_9_9=("W" if writer == "W" else "others") in old)
        assert judged(seen_at(noted), "X", head) is not Found.LOSS


def test_a_restore_just_above_the_seen_index_voids_the_writers():
    seen = seen_at(written(Head(CLOCK, restored=CLOCK), "W"))
    assert judged(seen, "X", Head(CLOCK + 9, restored=CLOCK + 9)) is Found.SUCCESSOR


def test_another_write_at_the_same_index_is_a_loss():
    assert judged(Seen(40, 20, "X"), "X", Head(20), known=Head(20)) is Found.LOSS


def test_a_disk_from_before_the_last_restore_is_a_loss():
    assert judged(Seen(40, CLOCK, "X"), "Y", Head(CLOCK - 10**9)) is Found.LOSS


def test_a_copy_by_0_9_8_succeeds_a_store_of_0_9_8():
    assert judged(Seen(40, 20, ""), "", Head(CLOCK), known=Head(20)) is Found.SUCCESSOR


@pytest.mark.parametrize(("is_begun", "found"), [(False, Found.SUCCESSOR), (True, Found.LOSS)])
def test_an_unused_store_yields_only_to_a_used_one(is_begun, found):
    assert judged(Seen(40, 20, "Y", is_unused=True), "X", Head(10), is_begun=is_begun) is found


@pytest.mark.parametrize(
    ("revision", "index", "found"),
    [(40, 20, Found.SUCCESSOR), (39, 20, Found.LOSS), (2, CLOCK, Found.SUCCESSOR)],
)
def test_a_note_of_0_9_8_is_judged_by_its_revision(revision, index, found):
    assert judged(Seen(40), "", Head(index), revision=revision) is found


def key(name, created, modified):
    return KeyEntry(name, b"", 0, 0, "", created, modified)


@pytest.mark.parametrize(
    ("later", "is_fork"),
    [
        (key("k", 5, 15), False),
        (key("k", 5, 25), False),
        (key("k", 22, 25), False),
        (key("new", 21, 21), False),
        (NodeEntry(node="renamed", address="x", create_index=3, modify_index=25), False),
        (key("k", 5, 5), True),
        (key("new", 12, 12), True),
        (key("new", 12, 25), True),
    ],
)
def test_only_a_record_with_an_index_that_was_used_otherwise_proves_a_fork(later, is_fork):
    own = key("k", 5, 15)
    assert is_forked({name_of(own): own}, 20, [later]) is is_fork


@pytest.mark.parametrize(
    ("seen", "index", "reader", "is_refused"),
    [
        (Seen(9, CLOCK, "X"), 50, ("dc1", OWN), True),
        (Seen(9, CLOCK, "X"), CLOCK - 1, ("dc1", OWN), True),
        (Seen(9, 20, "X"), 50, ("dc1", OWN), True),  # never copied, but etcd was used
        (Seen(9, CLOCK, "X"), CLOCK + 1, ("dc1", OWN), False),
        (Seen(9, 20, "X"), INDEX_GAP + 20, ("dc1", OWN), False),
        (Seen(9, 20, "X", is_unused=True), 5, ("dc1", OWN), False),
        (Seen(9), 5, ("dc1", OWN), False),
        (Seen(9, CLOCK, "X"), 50, ("dc2", OWN), False),
        (Seen(9, CLOCK, "X"), 50, ("dc1", ("clone", "its id")), False),
    ],
)
async def test_which_catalog_file_is_outdated(tmp_path, seen, index, reader, is_refused):
    await SeenRevision(tmp_path, EtcdSettings("etcd://127.0.0.1:1"), OWN).note(seen)
    if is_refused:
        with pytest.raises(ConfigError, match="last ran on etcd"):
            refuse_outdated_catalog(tmp_path / "catalog.db", index, *reader)
        (tmp_path / FILE).unlink()
    refuse_outdated_catalog(tmp_path / "catalog.db", index, *reader)


@pytest.fixture
async def etcd(tmp_path):
    async with etcd_cluster(tmp_path) as cluster:
        yield cluster


def save_disk(etcd):
    folder = etcd.members[0].folder
    shutil.copytree(folder / "data", folder / "outdated")


def hold_back(store, monkeypatch):
    """Keep a store from reading snapshots until the returned event is set."""
    read, may_read = follower.read_snapshot, asyncio.Event()

    async def held(client):
        if client is store.engine.client:
            await may_read.wait()
        return await read(client)

    monkeypatch.setattr(follower, "read_snapshot", held)
    return may_read


@pytest.mark.system
@pytest.mark.parametrize("remedy", ["disk", "restored"])
async def test_the_last_copy_survives_an_outdated_disk(etcd, caplog, capsys, tmp_path, remedy):
    async with server("a", "dc1", store=etcd.url()) as a:
        at = f"-http-addr=127.0.0.1:{a.port}"
        await a.put("/v1/kv/k", b"1")
        save_disk(etcd)
        await a.put("/v1/kv/k", b"2")
        await swap_disk(etcd, keep_as="disk", use="outdated")
        await eventually(lambda: "lacks writes" in caplog.text, within=30)
        await eventually(lambda: a.store.engine.barrier.is_down)
        assert (await a.get("/v1/operator/autopilot/health")).status == 429
        assert await asyncio.to_thread(main, ["kv", "export", at, "-stale"]) == 0
        (tmp_path / "keys.json").write_text(capsys.readouterr().out)

        if remedy == "disk":
            await swap_disk(etcd, keep_as="outdated", use="disk")
        else:
            assert await follow_advice(caplog.text, "restored") == 0
        await eventually(lambda: a.agent.leads, within=30)
        if remedy == "restored":
            assert (await a.get("/v1/kv/k?raw")).json == 1
            assert (
                await asyncio.to_thread(main, ["kv", "import", at, f"@{tmp_path}/keys.json"]) == 0
            )

        assert (await a.get("/v1/kv/k?raw")).json == 2


@pytest.mark.system
async def test_the_writes_of_a_new_server_hide_no_outdated_disk(etcd, monkeypatch):
    async with opened(etcd.url()) as a:
        await a.write(put("k"))
        save_disk(etcd)
        await a.write(put("only-here"))
        may_read = hold_back(a, monkeypatch)
        await swap_disk(etcd, keep_as="disk", use="outdated")
        async with opened(etcd.url()) as new:
            for number in range(5):
                await new.write(put("busy", b"%d" % number))
        may_read.set()

        await eventually(lambda: a.engine.follower.is_lost, within=30)

        assert [one.key for one in a.keys.tree("")] == ["k", "only-here"]
        await transfer.mark_restored(EtcdSettings(etcd.url()))
        await eventually(lambda: a.keys.get("busy") and not a.engine.barrier.is_down, within=30)


@pytest.mark.system
@pytest.mark.parametrize("was_migrated", [False, True])
async def test_a_running_server_takes_a_backup_whose_keys_have_changed_since(
    etcd, tmp_path, was_migrated
):
    settings, backup = EtcdSettings(etcd.url()), tmp_path / "backup.db"
    if was_migrated:
        async with opened(tmp_path / "data/catalog.db"):
            pass
        await transfer.copy(tmp_path / "data/catalog.db", settings, print)
    async with opened(etcd.url()) as a:
        await a.write(put("k", b"saved"))
        await transfer.copy(settings, backup, print)
        await a.write(put("k", b"later"))
        await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
        await eventually(lambda: a.engine.follower.is_lost, within=30)

        await transfer.copy(backup, settings, print)

        await eventually(lambda: a.keys.get("k").value == b"saved", within=30)


@pytest.mark.system
async def test_a_reload_during_writes_refuses_nothing(etcd, caplog):
    async def churn(store, name):
        for number in range(30):
            node = NodeEntry(node=f"node{number}", address="x", id=NODE_ID)  # renames it
            await store.write(Registration(node=node))
            await store.write(put(f"{name}/{number % 3}", b"%d" % number))
            await store.write(KeyOperation("delete", f"{name}/{number % 4}"))

    async with opened(etcd.url()) as a, opened(etcd.url()) as b:
        writing = asyncio.gather(churn(a, "a"), churn(b, "b"))
        while not writing.done():
            reloads = a.engine.follower.reloads
            a.engine.follower.check_revision(0, 1)
            await eventually(lambda at=reloads: a.engine.follower.reloads > at, within=30)
        await writing
        await asyncio.gather(a.confirm(), b.confirm())
        assert contents(a) == contents(b)
    assert "lost its store" not in caplog.text


@pytest.mark.system
async def test_a_server_that_was_off_during_writes_a_compaction_and_a_restore_returns(
    etcd, tmp_path
):
    def start(name):
        return server(name, "dc1", store=etcd.url(), data_dir=str(tmp_path / name))

    async with start("a") as a, start("b") as b:
        await join(b, a)
        await a.put("/v1/kv/k", b"0")
        for value in (1, 2, 3):
            async with start("c") as c:
                await c.put("/v1/kv/c")
                assert (await c.get("/v1/kv/k?raw")).json == value - 1
            await a.put("/v1/kv/k", b"%d" % value)
            revision = a.store.engine.follower.revision
            await etcd.members[0].call("kv/compaction", {"revision": revision})
            if value == 2:
                await transfer.mark_restored(EtcdSettings(etcd.url()))


def start_on(etcd, tmp_path, name):
    return server(name, "dc1", store=etcd.url(), data_dir=str(tmp_path / name))


@pytest.mark.system
@pytest.mark.parametrize(
    ("writer", "remedy"), [("a", "disk"), ("other", "restored"), ("a", "copy"), ("a", "empty")]
)
async def test_a_starting_server_refuses_an_outdated_disk_that_a_new_server_has_written_to(
    etcd, tmp_path, writer, remedy
):
    settings, backup = EtcdSettings(etcd.url()), tmp_path / "backup.db"
    async with start_on(etcd, tmp_path, "a") as a, opened(etcd.url()) as other:
        store = a.store if writer == "a" else other
        await store.write(put("k", b"1"))
        await transfer.mark_restored(settings)  # an earlier restore excuses no later loss
        await store.write(put("before"))
        save_disk(etcd)
        await store.write(put("k", b"2"))
        await a.store.confirm()
    await swap_disk(etcd, keep_as="disk", use="outdated")
    async with opened(etcd.url()) as new:
        while new.index <= a.store.index:
            await new.write(put("busy", b"%d" % new.index))

    with pytest.raises(ConfigError, match="lacks writes") as caught:
        async with start_on(etcd, tmp_path, "a"):
            pass

    if remedy == "disk":
        await swap_disk(etcd, keep_as="outdated", use="disk")
    elif remedy == "restored":
        assert await follow_advice(str(caught.value), "restored") == 0
    else:
        await transfer.copy(settings, backup, print)
        await etcd.members[0].call("kv/deleterange", span(b"gossip/"))
        await (
            transfer.copy(backup, settings, print) if remedy == "copy" else begin_empty(etcd.url())
        )
    async with start_on(etcd, tmp_path, "a") as a:
        found = a.store.keys.get("k")
        assert (found and found.value) == {"disk": b"2", "empty": None}.get(remedy, b"1")


@pytest.mark.system
async def test_a_running_server_refuses_a_fork_that_no_record_shows(etcd, monkeypatch):
    async with opened(etcd.url()) as a:
        await a.write(put("k", b"1"))
        save_disk(etcd)
        await a.write(put("only-here"))
        may_read = hold_back(a, monkeypatch)
        await swap_disk(etcd, keep_as="disk", use="outdated")
        async with opened(etcd.url()) as new:
            for value in (b"2", b"3"):
                await new.write(put("k", value))
        may_read.set()

        await eventually(lambda: a.engine.follower.is_lost, within=30)

        assert a.keys.get("only-here")


@pytest.mark.system
async def test_a_note_that_lags_as_after_a_kill_refuses_nothing(etcd, tmp_path):
    note = tmp_path / "a" / FILE
    async with start_on(etcd, tmp_path, "a") as a:
        await a.put("/v1/kv/k", b"1")
        await eventually(lambda: json.loads(note.read_text())["index"] == a.store.index)
        lagging = note.read_bytes()
        await a.put("/v1/kv/k", b"2")
    for _ in range(2):  # the second time, another run has written since
        note.write_bytes(lagging)
        async with start_on(etcd, tmp_path, "a") as a:
            assert (await a.put("/v1/kv/k", b"3")).json is True
