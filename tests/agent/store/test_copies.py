"""The catalog's copy: made during writes, verified, and never replaced by a damaged one."""

import asyncio
import errno
import os
import sqlite3
import subprocess
import sys
import threading
from contextlib import closing
from functools import partial
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.model.entries import Deregistration, NodeEntry, Registration
from agent.store import copies
from agent.store.catalog_file import CatalogFile
from agent.store.store import Store
from simulations.local.wait import eventually
from tests.support import internals
from tests.support.etcd import opened

pytestmark = pytest.mark.slow

SECRET = "token-91ab" * 8


def node(name: str, **meta: str) -> Registration:
    return Registration(node=NodeEntry(node=name, address="10.0.0.1", meta=meta))


def names(path: Path) -> list[str]:
    with closing(sqlite3.connect(f"{path.as_uri()}?immutable=1", uri=True)) as db:
        return [name for (name,) in db.execute("SELECT node FROM nodes ORDER BY node")]


def files(folder: Path) -> set[str]:
    return {file.name for file in folder.iterdir()}


@pytest.fixture
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    """Copies follow one another without a pause."""
    monkeypatch.setattr(copies, "INTERVAL", 0.01)
    monkeypatch.setattr(copies, "SHARE", 1.0)


@pytest.fixture
async def store(tmp_path: Path) -> AsyncIterator[Store]:
    store = Store(tmp_path / "catalog.db")
    try:
        await store.start()
        yield store
    finally:
        await store.close()


async def copied(store: Store) -> None:
    def is_copied() -> bool:
        assert store.engine.copies is not None
        return store.engine.copies.copied == store.index

    await eventually(is_copied, within=20, what="a copy with the last write")


async def test_a_first_start_leaves_a_copy_at_once(store: Store, tmp_path: Path) -> None:
    await copied(store)
    assert names(tmp_path / "catalog.copy.db") == []


@pytest.mark.usefixtures("often")
async def test_writes_are_copied_while_the_agent_runs(store: Store, tmp_path: Path) -> None:
    for name in ("a", "b"):
        await store.register(node(name))
        await copied(store)
    assert names(tmp_path / "catalog.copy.db") == ["a", "b"]


async def test_sqlite_3_26_makes_a_private_copy_without_deleted_secrets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class OldConnection(sqlite3.Connection):
        def execute(self, sql: str, *parameters: Any) -> sqlite3.Cursor:
            if sql.startswith("VACUUM INTO"):
                raise sqlite3.OperationalError('near "INTO": syntax error')
            return super().execute(sql, *parameters)

    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    monkeypatch.setattr(sqlite3, "connect", partial(sqlite3.connect, factory=OldConnection))
    store = Store(tmp_path / "catalog.db")
    await store.start()
    await store.register(node("kept"))
    await store.register(node("secret", **{f"token{n}": SECRET * 6 for n in range(40)}))
    await store.deregister(Deregistration(node="secret"))  # frees whole pages

    await store.close()

    copy = tmp_path / "catalog.copy.db"
    assert files(tmp_path) == {"catalog.db", copy.name}
    assert names(copy) == ["kept"]
    assert copy.stat().st_mode & 0o777 == 0o600
    assert SECRET.encode() not in copy.read_bytes()


async def test_stopping_copies_the_latest_writes(tmp_path: Path) -> None:
    store = Store(tmp_path / "catalog.db")
    await store.start()
    await copied(store)
    await store.register(node("late"))
    await store.close()
    assert names(tmp_path / "catalog.copy.db") == ["late"]
    assert files(tmp_path) == {"catalog.db", "catalog.copy.db"}


@pytest.mark.usefixtures("often")
async def test_without_writes_only_the_copys_timestamp_changes(
    store: Store, tmp_path: Path
) -> None:
    await copied(store)
    copy = tmp_path / "catalog.copy.db"
    made = copy.stat()
    os.utime(copy, (0, 0))
    await eventually(lambda: copy.stat().st_mtime > 0, within=10, what="a new time")
    assert copy.stat().st_ino == made.st_ino


@pytest.mark.usefixtures("often")
async def test_a_copy_that_was_deleted_is_made_again(store: Store, tmp_path: Path) -> None:
    await copied(store)
    (tmp_path / "catalog.copy.db").unlink()
    await eventually((tmp_path / "catalog.copy.db").exists, within=10, what="another copy")


@pytest.mark.usefixtures("often")
async def test_the_next_copy_removes_a_deleted_secret_from_all_files(
    store: Store, tmp_path: Path
) -> None:
    await store.register(node("secret", token=SECRET))
    await copied(store)
    await store.deregister(Deregistration(node="secret"))
    await copied(store)
    assert not [
        name for name in files(tmp_path) if SECRET.encode() in (tmp_path / name).read_bytes()
    ]


@pytest.mark.usefixtures("often")
async def test_a_full_disk_is_logged_once_and_keeps_the_old_copy(
    store: Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    await store.register(node("a"))
    await copied(store)
    with monkeypatch.context() as full:

        def fail(_file: int) -> None:
            raise OSError(errno.ENOSPC, "No space left on device")

        full.setattr("agent.store.catalog_file.os.fsync", fail)
        await store.register(node("b"))
        await eventually(lambda: store.stats()["failed_copies"] > 2, within=10, what="failures")
        assert names(tmp_path / "catalog.copy.db") == ["a"]
    await copied(store)
    assert names(tmp_path / "catalog.copy.db") == ["a", "b"]
    assert caplog.text.count("No space left on device") == 1
    assert "the catalog is copied again" in caplog.text
    await store.close()
    assert files(tmp_path) == {"catalog.db", "catalog.copy.db"}


@pytest.mark.usefixtures("often")
async def test_a_damaged_catalog_does_not_overwrite_its_copy(store: Store, tmp_path: Path) -> None:
    await store.register(node("a"))
    await copied(store)
    whole = (tmp_path / "catalog.copy.db").read_bytes()
    data = (tmp_path / "catalog.db").read_bytes()
    with (tmp_path / "catalog.db").open("r+b") as file:
        file.seek(4096)
        file.write(os.urandom(len(data) - 4096))
    store.mirror.index += 1  # a copy is due
    await eventually(lambda: store.stats()["failed_copies"], within=10, what="a refused copy")
    assert (tmp_path / "catalog.copy.db").read_bytes() == whole


async def test_writes_and_readers_do_not_wait_for_a_copy(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    await copied(store)
    monkeypatch.setattr(copies, "INTERVAL", 0.0)
    began, release = threading.Event(), threading.Event()

    def hang(*_: Any) -> int:
        began.set()
        assert release.wait(30)
        return 0

    monkeypatch.setattr(copies, "copy_catalog", hang)
    internals.copy_task(store.engine.copies).cancel()
    await store.register(node("a"))
    copying = asyncio.ensure_future(internals.make_copy(store.engine.copies)())
    try:
        await eventually(began.is_set, within=10, what="a copy that hangs")
        await asyncio.wait_for(store.register(node("b")), 10)
        assert len(store.catalog.nodes()) == 2
        assert not copying.done()
    finally:
        release.set()
        await copying


async def test_the_final_copy_times_out_on_a_hung_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    store = Store(tmp_path / "catalog.db")
    await store.start()
    await copied(store)
    release = threading.Event()
    monkeypatch.setattr(copies, "CLOSE_TIMEOUT", 0.05)
    monkeypatch.setattr(copies, "copy_catalog", lambda *_: release.wait(30))
    try:
        await store.register(node("a"))
        await asyncio.wait_for(store.close(), 10)
        assert "the catalog was not copied before the stop" in caplog.text
    finally:
        release.set()


KILLED = """
import asyncio, os, signal, sys
from pathlib import Path
from agent.store import copies
from agent.model.entries import NodeEntry, Registration
from agent.store.catalog_file import CatalogFile
from agent.store.store import Store

def killed(db):
    os.kill(os.getpid(), signal.SIGKILL)

async def main():
    store = Store(Path(sys.argv[1]))
    await store.start()
    while store.engine.copies.copied != store.index:
        await asyncio.sleep(0.01)
    copies.check = killed  # of the new file, before the rename
    await store.register(Registration(node=NodeEntry(node="b", address="x")))
    await store.close()

asyncio.run(main())
"""


async def test_a_kill_during_a_copy_leaves_the_old_copy_and_no_temporary_files(
    tmp_path: Path,
) -> None:
    path = tmp_path / "catalog.db"
    command = [sys.executable, "-c", KILLED, str(path)]
    killed = await asyncio.to_thread(subprocess.run, command, timeout=60, check=False)
    assert killed.returncode == -9
    assert names(tmp_path / "catalog.copy.db") == []
    assert any(name.startswith(".catalog.copy.db.") for name in files(tmp_path))

    store = Store(path)
    await store.start()
    await store.close()
    assert names(tmp_path / "catalog.copy.db") == ["b"]
    assert files(tmp_path) == {"catalog.db", "catalog.copy.db"}


@pytest.mark.usefixtures("often")
async def test_a_deleted_catalog_is_reported_without_promising_a_copy(
    store: Store, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    await copied(store)

    for name in sorted(files(tmp_path), reverse=True):  # the copy last, or it is made again
        (tmp_path / name).unlink()

    said = "the next start will not find it; there is no copy"
    await eventually(lambda: said in caplog.text, within=20, what="the error")
    assert "the last copy is kept" not in caplog.text


async def test_sqlite_is_asked_to_flush_the_drive_on_macos(tmp_path: Path) -> None:
    async with opened(tmp_path / "catalog.db"):
        pass
    with closing(CatalogFile(tmp_path / "catalog.db").connect()) as db:
        assert db.execute("PRAGMA fullfsync").fetchone() == (1,)
