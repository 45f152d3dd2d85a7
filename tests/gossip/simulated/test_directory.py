"""Clusters that start with the files of another pool, in virtual time."""

import asyncio
import errno
import shutil
from base64 import b64encode
from collections import defaultdict
from pathlib import Path

import pytest

from gossip import Cluster, Config, ConfigError

pytestmark = [pytest.mark.slow, pytest.mark.gossip_cluster(nodes=1, seed=1)]

OLD, NEW = b"o" * 16, b"n" * 16


class Machines:
    def __init__(self, world, folder):
        self.world = world
        self.folder = folder
        self.ran = []
        self.encrypted = set()

    async def start(self, name, seed=None, **settings):
        async def deploy(event):
            self.ran.append(f"{name} {event.payload.decode()}")

        files = {one: self.folder / name / one for one in ("snapshot", "event_log", "keyring_file")}
        if name not in self.encrypted and not settings.get("keys"):
            del files["keyring_file"]  # naming it would demand a key
        else:
            self.encrypted.add(name)
        with self.world.on(name):
            cluster = Cluster(Config.lan(name, **settings), **files)
            cluster.on_event("deploy", deploy, latest=True)
            await cluster.start()
            if seed:
                await cluster.join([seed.local_member().addr])
        await asyncio.sleep(10)
        return cluster

    async def deployed(self, **settings):
        """Start the member a, and retain v1."""
        cluster = await self.start("a", **settings)
        await cluster.fire("deploy", b"v1", retain=True)
        await asyncio.sleep(5)
        return cluster


@pytest.fixture
def machines(gossip_cluster, tmp_path):
    return Machines(gossip_cluster, tmp_path)


@pytest.mark.parametrize("settings", [{"label": "other"}, {"keys": (NEW,)}])
async def test_a_moved_member_brings_nothing_until_it_is_adopted(machines, tmp_path, settings):
    await (await machines.deployed()).close()
    logged = (tmp_path / "a/event_log").read_bytes()
    a = await machines.start("a", await machines.start("b", **settings), **settings)
    assert machines.ran == ["a v1"]
    assert (tmp_path / "a/event_log.aside-1").read_bytes() == logged
    assert "has changed" in a.set_aside_reason()

    assert [event.payload for event in await a.adopt_events()] == [b"v1"]
    await asyncio.sleep(10)
    assert machines.ran == ["a v1", "b v1"]
    await a.close()
    await machines.start("a", **settings)
    assert not list(tmp_path.glob("a/*.aside-2"))


async def test_new_seeds_set_only_the_retained_events_aside(machines, tmp_path):
    await (await machines.deployed()).close()
    a = await machines.start("a", await machines.start("b"))
    assert not await a.retained()
    assert not list(tmp_path.glob("a/*.aside-1"))
    assert len(await a.discard_events()) == 1
    assert not a.set_aside_events()


async def test_a_member_that_brought_no_event_may_retain_one_before_it_joins(machines):
    await (await machines.start("a")).close()
    a = await machines.deployed()
    await a.join([(await machines.start("b")).local_member().addr])
    assert await a.retained()


async def test_the_record_follows_a_rotation_and_holds_no_secret(machines, tmp_path):
    seed = await machines.start("b", keys=(OLD,))
    a = await machines.deployed(seed=seed, keys=(OLD,))
    await a.keys.install(NEW)
    await a.keys.use(NEW)
    await a.keys.remove(OLD)
    assert a.internals.ignores_configured_key
    await a.close()
    (tmp_path / "a/keyring_file").unlink()
    a = await machines.start("a", keys=(NEW,))
    assert not a.internals.ignores_configured_key
    assert not list(tmp_path.glob("a/*.aside-1"))
    record = (tmp_path / "a/event_log.owner").read_bytes()
    for secret in (NEW, b64encode(NEW), seed.local_member().addr.encode()):
        assert secret not in record


@pytest.mark.parametrize("content", [None, b"", b"damaged\n"])
async def test_files_without_a_record_are_taken_as_they_are(machines, tmp_path, content):
    await (await machines.deployed()).close()
    record = tmp_path / "a/event_log.owner"
    record.unlink()
    if content is not None:
        record.write_bytes(content)
    assert await (await machines.start("a", label="other")).retained()
    assert b"other" in record.read_bytes()


@pytest.mark.parametrize(
    "broken", ["gossip.system.record_file.write_private", "pathlib.Path.rename"]
)
async def test_the_next_start_completes_a_move_on_a_full_disk(machines, monkeypatch, broken):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    await (await machines.deployed()).close()
    b = await machines.start("b", label="other")
    with monkeypatch.context() as patch:
        patch.setattr(broken, refuse)
        await (await machines.start("a", b, label="other")).close()
    a = await machines.start("a", b, label="other")
    assert [event.payload for event in a.set_aside_events()] == [b"v1"]
    assert machines.ran == ["a v1"]


async def test_the_files_of_a_running_member_are_left_alone(machines, tmp_path):
    await machines.deployed()
    with pytest.raises(ConfigError, match="another node uses it"):
        await machines.start("a", label="other")
    assert not list(tmp_path.glob("a/*aside*"))
    assert b"other" not in (tmp_path / "a/event_log.owner").read_bytes()


@pytest.mark.parametrize("key", [OLD, NEW])
async def test_files_of_the_first_format_open(machines, tmp_path, caplog, key):
    shutil.copytree(Path(__file__).parents[2] / "data/moved-1", tmp_path / "a").chmod(0o700)
    a = await machines.start("a", label="new", keys=(key,))
    assert [event.payload for event in a.set_aside_events()] == [b"v1"]
    assert ("starts as a newcomer" in caplog.text) == (key == NEW)


async def test_a_clone_with_its_own_name_and_key_stays_out(machines, tmp_path):
    a = await machines.deployed(keys=(OLD,))
    shutil.copytree(tmp_path / "a", tmp_path / "clone")
    clone = await machines.start("clone", keys=(NEW,))
    assert (len(a.members()), len(clone.members()), machines.ran) == (1, 1, ["a v1"])
    assert [event.payload for event in clone.set_aside_events()] == [b"v1"]


async def test_an_emptied_record_is_named(machines, tmp_path, caplog):
    await (await machines.deployed()).close()
    (tmp_path / "a/event_log.owner").write_bytes(b"")
    assert len(await (await machines.start("a")).retained()) == 1
    assert "the record is unreadable" in caplog.text


class Jobs:
    """Members whose handler notes each job, and each call of `on_missed`."""

    def __init__(self, world, folder):
        self.world = world
        self.folder = folder
        self.ran = defaultdict(list)

    async def start(self, disk, seed=None, *, keys, name=None, keyring=False, seconds=0):
        async def job(event):
            await asyncio.sleep(seconds)
            self.ran[disk].append(event.payload.decode())

        with self.world.on(disk):
            cluster = Cluster(
                Config.lan(name or disk, keys=keys),
                event_log=self.folder / disk / "log",
                keyring_file=self.folder / disk / "keyring" if keyring else None,
            )
            cluster.on_event("job", job, on_missed=lambda _: self.ran[disk].append("missed"))
            await cluster.start()
            if seed:
                await cluster.join([seed])
        await asyncio.sleep(3)
        return cluster

    async def miss_a_rotation(self):
        """The key is rotated and a job is fired while b is away. Return the member that stays."""
        a = await self.start("a", keys=(OLD,))
        await stop(await self.start("b", "a", keys=(OLD,)))
        async for _ in a.keys.rotate(NEW):
            pass
        await a.fire("job", b"1")
        await asyncio.sleep(20)
        return a


async def stop(*clusters):
    for cluster in clusters:
        await cluster.leave()
        await cluster.close()


@pytest.fixture
def jobs(gossip_cluster, tmp_path):
    return Jobs(gossip_cluster, tmp_path)


async def test_a_backlog_that_is_set_aside_is_reported_once(jobs):
    a = await jobs.start("a", keys=(OLD,))
    b = await jobs.start("b", "a", keys=(OLD,), seconds=3)
    for number in "1234":
        assert (await a.deliver("job", number.encode())).complete
    await stop(b, a)
    for _ in range(2):
        a = await jobs.start("a", keys=(NEW,))
        await stop(await jobs.start("b", "a", keys=(NEW,)), a)
        assert jobs.ran["b"] == ["1", "missed"]


async def test_a_member_that_returns_with_only_the_new_key_is_told(jobs):
    await jobs.miss_a_rotation()
    await jobs.start("b", "a", keys=(NEW,))
    assert jobs.ran["b"] == ["missed"]


async def test_a_member_that_returns_with_both_keys_loses_nothing(jobs):
    a = await jobs.miss_a_rotation()
    b = await jobs.start("b", "a", keys=(NEW, OLD))
    await a.keys.remove(OLD)
    await stop(b)
    await jobs.start("b", "a", keys=(NEW,))
    assert jobs.ran["b"] == ["1"]


async def test_a_copy_is_told_of_no_loss(jobs):
    await stop(await jobs.start("a", keys=(OLD,), keyring=True))
    await jobs.start("a", name="copy", keys=(NEW,), keyring=True)
    assert jobs.ran["a"] == []
