"""Backing up and restoring one server with ``gossip store copy``."""

import asyncio
import fcntl
import os

import pytest

from agent.cli import main
from agent.daemon.data_dir import LOCK_FILE
from agent.store.catalog_file import index_after_restore
from agent.store.watch import Topic
from gossip.errors import ConfigError
from tests.support.etcd import opened, put
from tests.support.files import STRANGER


async def copy(source, target):
    return await asyncio.to_thread(main, ["store", "copy", str(source), str(target)])


def owners(folder):
    return {one.stat().st_uid for one in (folder, *folder.rglob("*"))}


@pytest.fixture
async def data(tmp_path):
    async with opened(tmp_path / "data/catalog.db") as store:
        await store.write(put("k", b"old"))
    return tmp_path / "data"


@pytest.mark.as_root
@pytest.mark.parametrize("target", ["", "new/data"])
async def test_root_backs_up_and_restores_the_data_of_a_service(data, tmp_path, target):
    backup, home = tmp_path / "backup.db", tmp_path / "home"
    home.mkdir()
    for one in (home, data, *data.iterdir()):
        os.chown(one, STRANGER, STRANGER)
    assert await copy(data, backup) == await copy(backup, home / target) == 0
    assert (home / target / "catalog.db").is_file()
    assert (owners(data), owners(home), backup.stat().st_uid) == ({STRANGER}, {STRANGER}, 0)


@pytest.mark.as_root
async def test_root_distrusts_a_file_that_any_user_could_have_placed(data, tmp_path, capsys):
    os.chown(data / "catalog.db", STRANGER, STRANGER)
    data.chmod(0o1777)
    assert await copy(data, tmp_path / "backup.db") == 1
    assert f"belongs to user {STRANGER}" in capsys.readouterr().err


@pytest.mark.as_root
async def test_a_server_names_the_remedy_for_a_catalog_of_root(data, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: STRANGER)
    monkeypatch.setattr(os, "access", lambda *_, **__: False)
    with pytest.raises(ConfigError, match=f"chown {STRANGER} catalog.db"):
        async with opened(data / "catalog.db"):
            pass


@pytest.mark.parametrize(("target", "file"), [("new.d/", "new.d/catalog.db"), ("saved", "saved")])
async def test_the_result_names_the_file(data, tmp_path, capsys, target, file):
    assert await copy(data, f"{tmp_path}/{target}") == 0
    assert f"Wrote the file {tmp_path / file}" in capsys.readouterr().out
    assert (tmp_path / file).is_file()


@pytest.mark.parametrize("is_running", [False, True])
async def test_a_restore_says_that_the_server_must_stop(data, tmp_path, capsys, is_running):
    target = tmp_path / "target"
    target.mkdir()
    with (target / LOCK_FILE).open("w") as lock:
        if is_running:
            fcntl.flock(lock, fcntl.LOCK_EX)
        assert await copy(data, target) == 0
        assert ("an agent is running" in capsys.readouterr().err) == is_running
        assert await copy(data, target) == 1
        assert "stop any server on it, then move" in capsys.readouterr().err


async def test_a_blocking_read_learns_at_once_that_a_restore_undid_a_write(data, tmp_path):
    topic = Topic("key", "k")
    async with opened(data / "catalog.db") as store:
        await copy(data, tmp_path / "backup.db")
        lost = (await store.write(put("k", b"new"))).index
    (tmp_path / "restored").mkdir()
    await copy(tmp_path / "backup.db", tmp_path / "restored")
    async with opened(tmp_path / "restored/catalog.db") as store, asyncio.timeout(30):
        index = await store.index_of(topic, exceeding=lost, wait=600)
        assert store.keys.get("k").value == b"old"
        waiting = asyncio.create_task(store.index_of(topic, exceeding=index, wait=600))
        await asyncio.sleep(0)
        assert (await store.write(put("k", b"newer"))).index == await waiting > lost


async def test_indexes_rise_however_often_and_in_whatever_order_backups_are_restored(
    data, tmp_path
):
    for name in ("older.db", "newer.db"):
        await copy(data, tmp_path / name)
    last = 0
    for number, name in enumerate(("newer.db", "newer.db", "older.db")):
        await copy(tmp_path / name, f"{tmp_path}/{number}/")
        async with opened(tmp_path / f"{number}/catalog.db") as store:
            assert last < store.index < 2**53
            last = (await store.write(put("k", b"new"))).index


def test_a_clock_that_is_behind_still_tells_two_restores_apart(monkeypatch):
    saved, indexes = 1_800_000_000 * 10**6, []
    for seconds in (60, 61):
        monkeypatch.setattr("time.time_ns", lambda seconds=seconds: seconds * 10**9)
        indexes.append(index_after_restore(saved))
    assert saved + 2**32 <= indexes[0] < indexes[1]
