"""A confirmed event and the start of a handler survive a power cut, and a slow disk holds up little."""

import asyncio
import errno
import logging
import os
import resource
import subprocess
import sys
import threading
from contextlib import AsyncExitStack
from importlib.util import find_spec
from types import SimpleNamespace

import pytest

from agent.rpc.server import RpcServer
from gossip import Cluster, Config
from gossip.driver import snapshot_file
from gossip.handlers.cursors import MAX_BURST_WAIT, ProgressFiles, ReaderState
from gossip.serf.event_log.stored import StoredLog
from gossip.serf.snapshot import Snapshot
from gossip.system import held_result, syncs, worker
from gossip.system.locked_file import LockedFile
from gossip.wire.messages import UserMessage
from gossip.wire.serf import UserEvent
from simulations.peers.rpc import SerfRpc
from tests.support.agents import eventually, running
from tests.support.prerequisites import missing
from tests.support.slow_syncs import Disk

pytestmark = pytest.mark.slow

virtual = pytest.mark.virtual_time
SYNC, WAIT = 0.02, 0.25
LATE = "a sync is late"


class Site:
    """Members with files and a handler for ``job``. `ran` has each member's payloads."""

    def __init__(self, folder, disk, stack):
        self.folder, self.disk, self.ran = folder, disk, {}
        self._stack, self._loop = stack, asyncio.get_running_loop()

    def log(self, name):
        return self.folder / name / "log"

    async def start(self, name, seed=None):
        ran = self.ran.setdefault(name, [])

        async def note(event):
            ran.append(event.payload)

        snapshot = self.folder / name / "snapshot"
        member = Cluster(Config.lan(name), event_log=self.log(name), snapshot=snapshot)
        member.on_event("job", note)
        with self._loop.on_machine(self._loop.machine_called(name)):
            await self._stack.enter_async_context(member)
            if seed:
                await member.join([seed.local_address])
        await asyncio.sleep(3)
        return member

    async def cut(self, name):
        await self.disk.cut(self._loop.machines[name], self.folder / name)

    def machine(self, name):
        return self._loop.machines[name]

    async def kill(self, name):
        """Keep what the files have now. A simulated kill runs the member's close."""
        self.disk.write_back(*(self.folder / name).rglob("*"))
        await self.cut(name)

    def isolate(self, *names):
        self._loop.network.mend()
        if names:
            self._loop.network.partition("cut", [list(names)])

    async def send_like_serf(self, member, ltime, name, payload):
        packet = UserMessage(UserEvent(ltime, name, payload, coalesce=False).encode()).encode()
        with self._loop.on_machine(self._loop.machine_called("serf")):
            transport, _ = await self._loop.create_datagram_endpoint(
                asyncio.DatagramProtocol, remote_addr=member.local_address
            )
        transport.sendto(packet)
        transport.close()


@pytest.fixture
def disk(monkeypatch):
    return Disk(monkeypatch)


@pytest.fixture
async def site(tmp_path, disk):
    async with AsyncExitStack() as stack:
        yield Site(tmp_path, disk, stack)


async def seconds_of(work):
    clock = asyncio.get_running_loop().time
    began = clock()
    await work
    return clock() - began


def payloads(member):
    return [getattr(entry, "payload", "notice") for entry in member.feed.read()]


# What is confirmed is on the disk


@virtual
@pytest.mark.parametrize("method", ["fire", "deliver"])
@pytest.mark.parametrize("options", [{}, {"large": True}, {"retain": True}])
async def test_an_event_outlasts_a_cut_just_after_the_call(site, method, options):
    payload = b"v1" * (2000 if "large" in options else 1)
    await getattr(await site.start("a"), method)("other", payload, **options)
    await site.cut("a")

    assert payloads(await site.start("a")) == [payload]


@virtual
@pytest.mark.parametrize("query", ["", "?serf", "?large", "?receipts", "?retain"])
async def test_a_200_follows_the_sync(tmp_path, disk, query):
    async with running("one", data_dir=str(tmp_path / "data")) as agent:
        answer = await agent.put(f"/v1/event/fire/deploy{query}", b"version-1")

        assert answer.status == 200
        assert b"version-1" in disk.kept(tmp_path / "data/events/log")


@virtual
async def test_an_answer_of_serfs_rpc_follows_the_sync(tmp_path, disk):
    async with running("one", data_dir=str(tmp_path / "data"), rpc_addr="127.0.0.1:0") as agent:
        await (server := RpcServer(agent.agent)).start()
        host, port = server.address.split(":")
        try:
            async with SerfRpc((host, int(port))) as client:
                await client.request("event", {"Name": "deploy", "Payload": b"version-1"})
                assert b"version-1" in disk.kept(tmp_path / "data/events/log")
        finally:
            await server.close()


@virtual
async def test_a_handler_starts_after_its_cursor_is_synced(tmp_path, disk):
    kept = asyncio.Queue()

    async def reboot(_event):
        (cursor,) = tmp_path.glob("log.cursors/*-1")
        kept.put_nowait(disk.kept(cursor))

    cluster = Cluster(Config.lan("a"), event_log=tmp_path / "log")
    cluster.on_event("job", reboot)
    async with cluster:
        await cluster.fire("job")
        assert b'"running":1' in (await kept.get()).replace(b" ", b"")


@virtual
@pytest.mark.parametrize("is_stamped", [True, False])
async def test_a_run_does_not_repeat_if_the_cut_keeps_its_cursor_and_not_its_event(
    site, is_stamped
):
    a = await site.start("a")
    b = await site.start("b", a)
    before = site.disk.kept(site.log("b"))
    if is_stamped:
        await a.fire("job", b"reboot")
    else:
        await site.send_like_serf(b, 5, "job", b"reboot")
    await asyncio.sleep(2)
    await site.cut("b")
    site.log("b").write_bytes(before)
    b = await site.start("b", a)
    await asyncio.sleep(90)

    assert (payloads(b), site.ran["b"]) == ([b"reboot"], [b"reboot"])


@virtual
async def test_an_event_of_serf_returns_if_the_cut_keeps_only_the_snapshot(site):
    a = await site.start("a")
    b = await site.start("b", a)
    site.disk.hang()
    await site.send_like_serf(b, 5, "other", b"v1")
    await asyncio.sleep(2)
    site.disk.write_back(site.folder / "b/snapshot")
    await site.cut("b")
    site.disk.recover()
    b = await site.start("b", a)
    await asyncio.sleep(90)

    assert payloads(b) == [b"v1"]


@virtual
async def test_events_of_serf_that_a_failing_log_lacks_do_not_repeat(site, monkeypatch):
    def full(*_arguments):
        raise OSError(errno.ENOSPC, "No space left on device")
        yield

    a = await site.start("a")
    b = await site.start("b", a)
    with monkeypatch.context() as patch:
        patch.setattr(StoredLog, "take", full)
        patch.setattr(StoredLog, "image", full)
        for ltime in (5, 6):
            await site.send_like_serf(b, ltime, "other", b"v%d" % ltime)
            await asyncio.sleep(2)
        await asyncio.get_running_loop().machines["b"].kill()
    b = await site.start("b", a)
    await asyncio.sleep(90)

    assert payloads(b) == []


@virtual
async def test_events_that_the_log_has_reach_the_snapshot_after_a_time_or_in_numbers(site):
    def lag():
        written = Snapshot.replay((site.folder / "b/snapshot").read_bytes()).event_clock
        return b.node.event_clock.time - 1 - written

    a = await site.start("a")
    b = await site.start("b", a)
    await asyncio.sleep(snapshot_file.EVENTS_WAIT)
    await a.fire("other")
    assert lag() == 0  # a lone event does not wait
    await a.fire("other")
    await asyncio.sleep(snapshot_file.EVENTS_WAIT - 1)
    assert lag() > 0
    await asyncio.sleep(3)
    assert lag() == 0

    for _ in range(3 * snapshot_file.MAX_EVENT_LAG):
        await a.fire("other")
        assert lag() <= snapshot_file.MAX_EVENT_LAG


@virtual
async def test_a_kill_before_the_snapshots_write_repeats_no_event_and_no_time(site):
    a = await site.start("a")
    b = await site.start("b", a)
    await site.send_like_serf(b, 5, "job", b"of-serf")
    await asyncio.sleep(1)
    used = await b.fire("other", b"own")
    await site.kill("b")
    for _ in range(2):  # the start in between meets nobody
        site.isolate("b")
        await site.start("b")
        await site.kill("b")
    site.isolate()
    b = await site.start("b", a)
    await asyncio.sleep(90)

    assert (payloads(b), site.ran["b"]) == ([b"of-serf", b"own"], [b"of-serf"])
    assert await b.fire("other") > used


@virtual
async def test_events_fired_alone_just_before_a_kill_hide_none_of_serfs(site):
    a = await site.start("a")
    b = await site.start("b", a)
    await b.fire("other")
    await b.close()
    site.isolate("b")
    await site.send_like_serf(a, a.node.event_clock.time + 1, "job", b"of-serf")
    await asyncio.sleep(30)
    b = await site.start("b")
    for _ in range(5):
        await b.fire("other")
    await site.kill("b")
    site.isolate()
    await site.start("b", a)
    await asyncio.sleep(90)

    assert site.ran["b"] == [b"of-serf"]


@virtual
async def test_a_stop_syncs_the_events_that_have_just_arrived(site):
    a = await site.start("a")
    await a.firing.begin("other", b"the-last", coalesce=False, large=False)
    await a.close()

    assert b"the-last" in site.disk.kept(site.log("a"))


@virtual
async def test_each_run_of_a_catch_up_is_synced_before_it_begins(tmp_path, disk):
    files = ProgressFiles(tmp_path)
    file = files.create("aa")
    for _ in range(2):  # each burst has its own time for syncs
        for missed in range(20):
            await file.save_now(ReaderState("", missed))
            assert disk.kept(file.path) == file.path.read_bytes()
        await asyncio.sleep(1)
    await files.close()


# What it costs


@virtual
async def test_a_lone_fire_waits_for_one_sync_and_nobody_else_does(site):
    a = await site.start("a")
    b = await site.start("b", a)
    assert await seconds_of(a.fire("other", b"v1")) == pytest.approx(SYNC, abs=0.002)

    site.disk.hang()
    fire = asyncio.ensure_future(a.fire("other", b"v2"))
    await asyncio.sleep(WAIT / 2)
    assert (payloads(a), payloads(b), fire.done()) == ([b"v1", b"v2"], [b"v1", b"v2"], False)
    assert await seconds_of(b.feed.stored()) == 0
    await fire


@virtual
async def test_200_fires_of_20_clients_and_their_runs_take_under_a_second_more(site):
    async def client():
        for _ in range(10):
            await a.fire("job")

    async def burst(total):
        await asyncio.gather(*(client() for _ in range(20)))
        while min(map(len, site.ran.values())) < total:  # noqa: ASYNC110 - virtual time
            await asyncio.sleep(0.005)

    a = await site.start("a")
    await site.start("b", a)
    site.disk.seconds = 0
    without_syncs = await seconds_of(burst(200))
    await asyncio.sleep(10)
    site.disk.seconds = SYNC
    site.disk.syncs.clear()

    assert await seconds_of(burst(400)) - without_syncs <= 0.5 + MAX_BURST_WAIT
    assert site.disk.syncs["log"] <= 2 * 25  # at both members


@virtual
async def test_no_append_syncs_in_the_writing_thread(site):
    """That holds for the first write of a start, the floor, and a new cursor."""
    a = await site.start("a")
    await site.start("b", a)
    await a.deliver("job", handled=True)

    assert not [name for name in site.disk.inline if name.startswith("log") or "-1" in name]


@virtual
async def test_a_fire_does_not_wait_for_the_sync_of_a_later_one(site):
    a = await site.start("a")
    first = asyncio.ensure_future(seconds_of(a.fire("other")))
    await a.feed.wait(a.feed.end)
    await a.fire("other")

    assert await first == pytest.approx(SYNC, abs=0.002)


@virtual
async def test_a_stall_does_not_use_up_the_wait_for_a_sync_that_has_yet_to_begin(
    site, monkeypatch, caplog
):
    """The second write ends during the first sync, and the loop learns that only after a stall."""

    def report_late(_worker, work, done):
        work()
        if done is not None:
            asyncio.get_running_loop().call_later(WAIT - SYNC / 2, done, None)

    a = await site.start("a")
    first = asyncio.ensure_future(a.fire("other", b"first"))
    await asyncio.sleep(SYNC / 4)
    with monkeypatch.context() as patch:
        patch.setattr(type(site.machine("a").worker("any")), "submit", report_late)
        await a.fire("other", b"second")
    await first

    assert b"second" in site.disk.kept(site.log("a"))
    assert LATE not in caplog.text


@virtual
async def test_an_agents_reader_and_its_next_write_do_not_wait_for_a_sync(tmp_path, disk):
    async with running("one", data_dir=str(tmp_path / "data")) as agent:
        await agent.put("/v1/event/fire/deploy", b"version-0")
        disk.hang()
        fires = [asyncio.ensure_future(agent.put("/v1/event/fire/deploy", b"version-1"))]
        await asyncio.sleep(WAIT / 10)
        listing = asyncio.ensure_future(agent.get("/v1/event/list"))
        await asyncio.sleep(WAIT / 10)
        assert len(listing.result().json) == 2

        disk.recover()
        await fires[0]
        disk.hang()
        for payload in (b"version-2", b"version-3"):
            fires.append(asyncio.ensure_future(agent.put("/v1/event/fire/deploy", payload)))
            await asyncio.sleep(WAIT / 10)
        assert b"version-3" in (tmp_path / "data/events/log").read_bytes()
        disk.recover()
        await asyncio.gather(*fires)


# Slow and failing disks


@virtual
async def test_a_hung_sync_costs_an_agents_client_one_wait_and_fails_no_write(
    tmp_path, disk, caplog
):
    async with running("one", data_dir=str(tmp_path / "data")) as agent:
        await agent.put("/v1/event/fire/deploy")
        disk.hang()
        waits = [await seconds_of(agent.put("/v1/event/fire/deploy")) for _ in range(2)]
        await asyncio.sleep(40)

        assert waits == pytest.approx([WAIT, 0], abs=0.01)
        assert (caplog.text.count(LATE), caplog.text.count("a write is late")) == (1, 0)
        disk.recover()


@virtual
async def test_a_hung_disk_costs_one_wait_and_one_warning_until_it_recovers(site, caplog):
    caplog.set_level(logging.INFO, "gossip")
    a = await site.start("a")
    for outage in (1, 2):
        site.disk.hang()
        waits = [await seconds_of(a.fire("other", b"hung-%d-%d" % (outage, n))) for n in range(3)]
        assert waits == pytest.approx([WAIT, 0, 0], abs=0.01)
        assert b"hung-%d-2" % outage in site.log("a").read_bytes()  # a kill would lose nothing
        assert caplog.text.count(LATE) == outage

        site.disk.recover()
        await asyncio.sleep(1)
        await a.fire("other", b"well-%d" % outage)
        assert b"well-%d" % outage in site.disk.kept(site.log("a"))
        assert caplog.text.count("event log syncs have recovered") == outage


@virtual
async def test_a_hung_disk_delays_one_run(site, caplog):
    a = await site.start("a")
    await site.start("b", a)
    site.disk.hang()
    counts = []
    for _ in range(3):
        await a.firing.begin("job", b"", coalesce=False, large=False)
        await asyncio.sleep(WAIT - 0.01)
        counts.append(len(site.ran["a"]))
        await asyncio.sleep(1)

    assert counts == [0, 2, 3]
    assert caplog.text.count("could repeat a handler's runs") == 2  # one for each member


@virtual
async def test_a_hung_disk_postpones_a_compaction(site, monkeypatch):
    a = await site.start("a")
    site.disk.hang()
    await a.fire("other")
    monkeypatch.setattr(StoredLog, "must_be_rewritten", lambda self, *_: self.unsaved)
    await a.fire("other")
    assert "log.compact" not in site.disk.syncs

    site.disk.recover()
    await a.fire("other")
    assert "log.compact" in site.disk.syncs


@virtual
@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC, errno.EROFS])
async def test_a_failed_sync_is_reported_and_the_files_are_written_again(site, caplog, number):
    a = await site.start("a")
    site.disk.error = OSError(number, os.strerror(number))
    await a.fire("job", b"version-1")
    assert "the event log cannot be synced" in caplog.text
    await asyncio.sleep(5)
    assert site.ran["a"] == [b"version-1"]
    assert caplog.text.count("cannot sync a handler's cursor") == 1

    site.disk.error = None
    await asyncio.sleep(10)
    await a.fire("other")
    await site.cut("a")
    assert payloads(await site.start("a")) == [b"version-1", b""]
    assert site.ran["a"] == [b"version-1"]


@virtual
async def test_a_cancelled_fire_leaves_the_sync_to_the_others(site):
    a = await site.start("a")
    first, second = (asyncio.ensure_future(a.fire("other", b"version-%d" % n)) for n in (1, 2))
    await asyncio.sleep(SYNC / 2)
    first.cancel()
    await second

    assert b"version-2" in site.disk.kept(site.log("a"))


@virtual
async def test_a_cursor_that_is_renamed_before_its_sync_is_synced(tmp_path, disk, caplog):
    files = ProgressFiles(tmp_path)
    file = files.create("aa")
    for _ in range(30):  # a flood, whose further runs wait for no sync
        await file.save_now(ReaderState("", 1))
    for missed in (2, 3):  # the second sync waits for the first
        await file.save_now(ReaderState("", missed))
    files.rename(file, "bb")
    await asyncio.sleep(1)

    assert disk.kept(file.path) == (tmp_path / "cursors/bb-1").read_bytes()
    assert not caplog.records
    await files.close()


# Real threads and descriptors


def real(folder):
    return Cluster(Config.local("app", bind="127.0.0.1", port=0), event_log=folder / "log")


@pytest.fixture
def hung(monkeypatch):
    """Syncs of the file ``log`` hang until `may_end` is set."""
    has_begun, may_end, sync = threading.Event(), threading.Event(), os.fsync

    def hang(descriptor):
        if os.readlink(f"/proc/self/fd/{descriptor}").endswith("/log"):  # noqa: PTH115
            has_begun.set()
            may_end.wait(60)
        sync(descriptor)

    monkeypatch.setattr(os, "fsync", hang)
    yield has_begun, may_end
    may_end.set()


async def test_a_lone_fire_at_an_agent_wakes_the_loop_once(tmp_path, monkeypatch):
    monkeypatch.setattr(syncs, "MAX_WAIT", 20)  # the machine may be busy
    monkeypatch.setattr("gossip.driver.event_log_file.MAX_DELAY", 20)
    wakers, loop = [], asyncio.get_running_loop()

    class Watched:
        def __getattr__(self, name):
            if name == "call_soon_threadsafe":
                wakers.append(threading.current_thread().name)
            return getattr(loop, name)

    with monkeypatch.context() as patch:
        watched = SimpleNamespace(get_running_loop=Watched)
        for module in (worker, held_result):
            patch.setattr(module, "asyncio", watched)
        async with running("one", data_dir=str(tmp_path / "data")) as agent:
            await agent.put("/v1/event/fire/deploy")
            wakers.clear()
            await agent.put("/v1/event/fire/deploy")

            assert [name for name in wakers if "event log" in name] == ["event log syncs"]


@pytest.mark.parametrize("is_cancelled", [False, True])
async def test_a_stop_during_a_hung_sync_frees_the_log(tmp_path, hung, monkeypatch, is_cancelled):
    monkeypatch.setattr(syncs, "MAX_WAIT", 0.01)
    has_begun, may_end = hung
    await (cluster := real(tmp_path)).start()
    await cluster.fire("other", b"v1")
    await eventually(has_begun.is_set)
    closing = asyncio.ensure_future(cluster.close())
    if is_cancelled:
        await asyncio.sleep(0)
        closing.cancel()
    await asyncio.wait([closing])
    await cluster.close()

    async with real(tmp_path) as again:
        assert payloads(again) == [b"v1"]
        may_end.set()
    await eventually(lambda: not any("syncs" in one.name for one in threading.enumerate()))


def test_a_rewrite_leaves_the_old_descriptor_to_its_sync(tmp_path, hung):
    has_begun, may_end = hung
    file = LockedFile(tmp_path / "log", "log")
    file.open()
    (old,) = file.descriptors()
    thread = threading.Thread(target=file.sync)
    thread.start()
    assert has_begun.wait(60)
    file.rewrite([b"new"])
    assert os.fstat(old).st_nlink == 0

    may_end.set()
    thread.join()
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(old)
    file.close()


@pytest.mark.parametrize("lacking", ["descriptors", "threads"])
async def test_the_first_event_is_synced_despite_a_shortage(tmp_path, monkeypatch, lacking):
    def refuse(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(syncs, "MAX_WAIT", 20)  # the machine may be busy
    monkeypatch.setattr("gossip.driver.event_log_file.MAX_DELAY", 20)
    synced, limits = [], resource.getrlimit(resource.RLIMIT_NOFILE)
    async with real(tmp_path) as cluster:
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", lambda file: synced.append(os.fstat(file).st_size))
            if lacking == "threads":
                patch.setattr(threading.Thread, "start", refuse)
            else:
                resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
            try:
                await cluster.fire("other", b"v1")
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)

        assert (tmp_path / "log").stat().st_size in synced
        assert "event_log_errors" not in cluster.stats()


UNDER_GEVENT = """
from gevent import monkey
sleep = monkey.get_original("time", "sleep")
monkey.patch_all()
import os, sys
from gossip import Config, SyncCluster
released = []
def hang(descriptor):
    while os.path.samestat(os.fstat(descriptor), os.stat(sys.argv[1])) and not released:
        sleep(0.01)
with SyncCluster(Config.local("app", bind="127.0.0.1", port=0), event_log=sys.argv[1]) as cluster:
    os.fsync = hang
    cluster.fire("one")
    cluster.fire("two")
    released.append(True)
"""


def test_a_hung_sync_does_not_stop_a_program_under_gevent(tmp_path):
    if find_spec("gevent") is None:
        missing("gevent is not installed; it is in the extra dev")
    subprocess.run([sys.executable, "-c", UNDER_GEVENT, tmp_path / "log"], check=True, timeout=40)
