"""What a member syncs so that a power cut does no harm, and what it leaves to the kernel."""

import asyncio
import errno
import os
import threading
from pathlib import Path

import pytest

from gossip import Cluster, Config
from gossip.handlers import journal
from tests.support.agents import eventually
from tests.support.driver import address

pytestmark = pytest.mark.slow


def config(name):
    return Config.local(name, bind="127.0.0.1", port=0, leave_propagate_delay=0.01)


@pytest.fixture
def synced(monkeypatch):
    """The path and the content of each file at its sync. A folder has no content."""
    found = []
    sync = os.fsync

    def watched(descriptor):
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        content = path.read_bytes() if path.is_file() else None
        sync(descriptor)
        found.append((path, content))

    monkeypatch.setattr(os, "fsync", watched)
    return found


def refuse_folders(descriptor):
    if Path(f"/proc/self/fd/{descriptor}").is_dir():
        raise OSError(errno.EINVAL, "Invalid argument")


def outcomes(synced):
    return [content for path, content in synced if path.name == "outcomes"]


async def test_a_member_that_joined_just_before_a_cut_gets_what_it_missed(tmp_path, synced):
    file = tmp_path / "log"
    async with Cluster(config("pool")) as pool:
        async with Cluster(config("member"), event_log=file) as member:
            await member.join([address(pool)])
            await eventually(lambda: member.node.event_log.settled)
            await member.leave()
        file.write_bytes(dict(synced).get(file, b""))
        await pool.fire("missed")

        async with Cluster(config("member"), event_log=file) as member:
            assert member.node.event_log.floor is not None
            events = member.subscribe(after="now")
            await member.join([address(pool)])
            async with asyncio.timeout(20):
                assert (await anext(events)).name == "missed"


async def test_a_latest_handler_starts_after_its_run_is_synced(tmp_path, synced, monkeypatch):
    monkeypatch.setattr(journal, "MAX_SYNC_WAIT", 20)  # the machine may be busy
    seen = asyncio.Queue()

    async def deploy(_event):
        seen.put_nowait(list(synced))

    cluster = Cluster(config("member"), event_log=tmp_path / "log")
    cluster.on_event("deploy", deploy, latest=True)
    async with cluster:
        await cluster.fire("deploy", b"v1")
        before_the_run = await seen.get()

    (content,) = outcomes(before_the_run)
    assert b"deploy" in content
    assert outcomes(synced) == [content]  # the handler's own files may not be on the disk


async def test_a_sync_that_hangs_does_not_stop_a_latest_handler(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(journal, "MAX_SYNC_WAIT", 0.01)
    disk, ran = threading.Event(), asyncio.Event()

    async def deploy(_event):
        ran.set()

    cluster = Cluster(config("member"), event_log=tmp_path / "log")
    cluster.on_event("deploy", deploy, latest=True)
    async with cluster:
        monkeypatch.setattr(os, "fsync", lambda _: disk.wait())
        try:
            await cluster.fire("deploy", b"v1")
            await asyncio.wait_for(ran.wait(), 20)
        finally:
            disk.set()

    assert "a power cut could repeat it" in caplog.text


async def test_a_folder_that_refuses_a_sync_keeps_the_cursor(tmp_path, monkeypatch):
    async def run_once(payload):
        ran, missed = asyncio.Queue(), []
        cluster = Cluster(config("member"), event_log=tmp_path / "log")
        cluster.on_event("deploy", ran.put, latest=True, on_missed=missed.append)
        async with cluster:
            await cluster.deliver("deploy", payload, handled=True)
        return ran.get_nowait().payload, missed

    await run_once(b"v1")
    monkeypatch.setattr(os, "fsync", refuse_folders)

    assert [await run_once(b"v2"), await run_once(b"v3")] == [(b"v2", []), (b"v3", [])]


async def test_a_new_cursor_and_its_folders_are_synced_once_and_off_the_loop(tmp_path, monkeypatch):
    """A handler whose cursor has vanished counts as new, and skips its events without a notice."""
    data = tmp_path / "new" / "data"
    cursors = data / "log.cursors"
    entries, threads = [], set()

    def note_entries(descriptor):
        path = Path(f"/proc/self/fd/{descriptor}").readlink()
        threads.add(threading.current_thread())
        if path.is_dir():
            entries.extend(path.iterdir())

    monkeypatch.setattr(os, "fsync", note_entries)
    for _ in range(2):
        cluster = Cluster(config("member"), event_log=data / "log")
        cluster.on_event("job", asyncio.Queue().put)
        async with cluster:
            await cluster.deliver("job", handled=True)

    (cursor,) = cursors.glob("*-1")
    assert entries.count(cursor) == 1
    assert {data.parent, data, cursors} <= set(entries)
    assert threading.current_thread() not in threads


async def test_many_new_cursors_share_their_syncs(tmp_path, synced, monkeypatch):
    """With one sync each, a slow disk would delay the last files beyond an early stop."""
    all_written, sync = threading.Event(), os.fsync

    def slow_for_the_folder(descriptor):
        if Path(f"/proc/self/fd/{descriptor}").readlink().name == "log.cursors":
            all_written.wait(20)
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", slow_for_the_folder)
    cluster = Cluster(config("member"), event_log=tmp_path / "log")
    for number in range(30):
        cluster.on_event(f"job{number}", asyncio.Queue().put)
    async with cluster:
        await eventually(lambda: len(list(tmp_path.glob("log.cursors/*-1"))) == 30)
        all_written.set()
        await cluster.deliver("job29", handled=True)

    assert 1 <= [path.name for path, _ in synced].count("log.cursors") <= 4


async def test_a_first_start_needs_no_sync_of_a_folder(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(os, "fsync", refuse_folders)
    data = tmp_path / "new" / "data"
    cluster = Cluster(config("member"), event_log=data / "log", snapshot=data / "snapshot")
    cluster.on_event("job", asyncio.Queue().put)
    async with cluster:
        await cluster.deliver("job", handled=True)

    (cursor,) = data.glob("log.cursors/*-1")
    assert cursor.read_bytes()
    assert "Invalid argument" not in caplog.text


async def test_an_ordinary_event_and_its_run_cost_one_sync_each_at_most(tmp_path, synced):
    file, ran = tmp_path / "log", asyncio.Queue()
    cluster = Cluster(config("member"), event_log=file)
    cluster.on_event("job", ran.put)
    async with cluster:
        for _ in range(20):
            await cluster.fire("job")
            await ran.get()

    assert not outcomes(synced)
    assert 1 <= sum(path.parent.name == "log.cursors" for path, _ in synced) <= 20
    assert 1 <= [path for path, _ in synced].count(file) <= 21  # the start may write too


async def test_a_latest_handler_does_not_go_back_after_a_cut_of_a_new_pool(tmp_path, synced):
    """The member has skipped the first event. The disk of the pool lacks the second."""
    ran, may_end = [], asyncio.Event()
    pool_log, member_log = tmp_path / "pool" / "log", tmp_path / "member" / "log"

    async def deploy(event):
        ran.append(event.payload)
        await may_end.wait()

    def new_member():
        member = Cluster(config("member"), event_log=member_log)
        member.on_event("deploy", deploy, latest=True)
        return member

    async with Cluster(config("pool"), event_log=pool_log) as pool, new_member() as member:
        await member.join([address(pool)])
        await eventually(lambda: member.node.event_log.settled and member_log in dict(synced))
        await pool.deliver("deploy", b"busy")
        await eventually(lambda: ran)
        await pool.deliver("deploy", b"first")
        await eventually(lambda: b"first" in pool_log.read_bytes())
        disks = {pool_log: pool_log.read_bytes()}
        await pool.deliver("deploy", b"second")
        await eventually(lambda: b"second" in member_log.read_bytes())
        may_end.set()
        await eventually(lambda: b"second" in ran)
    disks = dict(synced) | disks
    for path in (*pool_log.parent.glob("*"), *member_log.parent.rglob("*")):
        if path in disks and path.is_file():
            path.write_bytes(disks[path])
        elif path == member_log or path.parent.name == "log.cursors":
            path.write_bytes(b"")

    async with Cluster(config("pool"), event_log=pool_log) as pool, new_member() as member:
        assert member.node.event_clock.time > 3  # otherwise the second run no longer counts
        await member.join([address(pool)])
        await pool.deliver("deploy", b"third", handled=True)

    assert ran == [b"busy", b"second", b"third"]
