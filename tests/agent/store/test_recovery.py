"""A damaged, missing or exposed catalog is refused, and the error shows the repair command."""

import asyncio
import os
import random
import re
import sqlite3
import subprocess
from contextlib import asynccontextmanager, closing
from typing import Any
lazy from collections.abc import AsyncIterator
lazy from pathlib import Path

import pytest

from agent.model.entries import (
    CheckEntry,
    Deregistration,
    NodeEntry,
    Registration,
    ServiceEntry,
)
from agent.store.sqlite import Database
from agent.store.store import Store
from gossip.errors import ConfigError
from tests.support.files import give_away

pytestmark = pytest.mark.slow

NODES = 12
FLIPS = 150


@asynccontextmanager
async def opened(path: Path) -> AsyncIterator[Store]:
    store = Store(path)
    try:
        await store.start()
        yield store
    finally:
        await store.close()


def registration(number: int) -> Registration:
    node = f"node-{number}"
    return Registration(
        node=NodeEntry(node=node, address="10.0.0.1", meta={"text": "x" * 300}),
        service=ServiceEntry(node=node, id="web", service="web", tags=("a", "b")),
        checks=(CheckEntry(node=node, check_id="c", name="c", service_id="web"),),
    )


async def refusal(path: Path) -> str:
    with pytest.raises(ConfigError) as refused:
        async with opened(path):
            pass
    return str(refused.value)


def opened_or_refused(path: Path) -> tuple[int, str]:
    """How many entries a catalog has, or why it is refused."""
    engine = Database(path)
    try:
        return len(engine.open().entries), ""
    except ConfigError as error:
        return 0, str(error)
    finally:
        engine.close()


def run_command_of(message: str, first: str) -> None:
    """Run the command from an error message in a shell."""
    found = re.search(rf"(?:^ +cd .* && |: )({first} .*)$", message, re.MULTILINE)
    assert found, message
    subprocess.run(["sh", "-c", found[0].removeprefix(": ")], check=True, timeout=10)


@pytest.fixture
async def path(tmp_path: Path) -> Path:
    """A closed catalog with entries, in a folder whose name needs shell quoting."""
    path = tmp_path / "the data" / "catalog.db"
    async with opened(path) as store:
        await asyncio.gather(*(store.register(registration(number)) for number in range(NODES)))
    return path


def copy_of(path: Path) -> Path:
    return path.with_name("catalog.copy.db")


def damage(path: Path) -> None:
    path.write_bytes(b"no database " * 1000)


async def test_the_command_in_the_error_restores_the_copy_and_keeps_the_damaged_file(
    path: Any,
) -> None:
    damage(path)
    message = await refusal(path)
    assert "is damaged: file is not a database" in message
    assert re.search(
        r"has all writes until 20\d\d-\d\d-\d\d \d\d:\d\d:\d\d UTC \(\d+m?\d*s ago\)", message
    )

    run_command_of(message, "mkdir")

    async with opened(path) as store:
        assert store.catalog.counts() == {"nodes": NODES, "services": NODES, "checks": NODES}
    (kept,) = path.parent.glob("catalog.damaged-*/catalog.db")
    assert kept.read_bytes().startswith(b"no database")
    assert path.stat().st_mode & 0o777 == 0o600


async def test_no_index_is_reused_after_restoring_the_copy(path: Any) -> None:
    async with opened(path) as store:
        copied = copy_of(path).read_bytes()
        last = await store.register(registration(NODES))  # and a client waits with this index
    copy_of(path).write_bytes(copied)  # the copy predates the write
    damage(path)
    run_command_of(await refusal(path), "mkdir")
    async with opened(path) as store:
        assert store.index > last
        assert await store.register(registration(NODES)) > last


async def test_a_refused_catalog_and_its_write_ahead_log_stay_unchanged(path: Any) -> None:
    with closing(sqlite3.connect(path)) as db:
        db.execute("UPDATE nodes SET body = '{}'")
        db.commit()
        log = path.with_name("catalog.db-wal").read_bytes()
        before = path.read_bytes()
    path.write_bytes(before)
    wal = path.with_name("catalog.db-wal")
    wal.touch(mode=0o600)
    wal.write_bytes(log)

    assert "is damaged" in await refusal(path)

    assert (path.read_bytes(), wal.read_bytes()) == (before, log)


def test_flipped_bytes_are_refused_or_lose_no_entry(path: Path) -> None:
    whole, dice = path.read_bytes(), random.Random(11)
    refused = 0
    for _ in range(FLIPS):
        data = bytearray(whole)
        data[dice.randrange(len(data))] ^= dice.randrange(1, 256)
        path.write_bytes(data)
        loaded, refusal = opened_or_refused(path)
        if refusal:
            assert "go back to the checked copy" in refusal
            refused += 1
        else:
            assert loaded == NODES * 3
    assert refused > FLIPS / 10


async def test_a_truncated_catalog_is_refused_at_every_length(path: Any) -> None:
    whole = path.read_bytes()
    for length in (*range(0, len(whole), 4096), 1, 99, 5000, len(whole) - 1):
        path.write_bytes(whole[:length])
        assert "go back to the checked copy" in await refusal(path), length


@pytest.mark.promise("A damaged or missing catalog is not replaced by an empty one.")
@pytest.mark.parametrize("leftover", ["", "-wal"])
async def test_a_catalog_that_is_gone_is_not_replaced_by_an_empty_one(
    path: Any, leftover: str
) -> None:
    path.unlink()
    if leftover:
        path.with_name(path.name + leftover).touch(mode=0o600)
    message = await refusal(path)
    assert "is missing, although it existed before" in message
    assert not path.exists()

    run_command_of(message, "mkdir" if leftover else "cp")

    async with opened(path) as store:
        assert store.catalog.counts()["nodes"] == NODES


async def test_an_empty_file_is_refused_without_a_copy_too(path: Any) -> None:
    path.write_bytes(b"")
    copy_of(path).unlink()
    assert "is empty, although it existed before. There is no usable copy" in await refusal(path)


async def test_deleting_the_catalog_and_its_copy_gives_an_empty_catalog(path: Any) -> None:
    path.unlink()
    run_command_of(await refusal(path), "rm")
    async with opened(path) as store:
        assert store.catalog.counts()["nodes"] == 0


async def test_a_dangling_link_is_not_treated_as_a_first_start(tmp_path: Path) -> None:
    path = tmp_path / "catalog.db"
    path.symlink_to(tmp_path / "disk" / "catalog.db")
    assert "is its disk mounted?" in await refusal(path)
    assert not (tmp_path / "disk").exists()


async def test_a_catalog_that_lost_its_last_writes_is_refused(path: Any) -> None:
    old = path.read_bytes()
    async with opened(path) as store:
        await store.register(registration(NODES))
    path.write_bytes(old)
    message = await refusal(path)
    assert "lacks writes: it ends at index 13, its copy at 14" in message
    run_command_of(message, "mkdir")
    async with opened(path) as store:
        assert store.catalog.counts()["nodes"] == NODES + 1


async def test_a_damaged_header_is_not_mistaken_for_another_programs_file(path: Any) -> None:
    data = bytearray(path.read_bytes())
    data[70] ^= 1
    path.write_bytes(data)
    assert re.search("another program's.* go back to the checked copy", await refusal(path))


async def test_without_a_usable_copy_the_error_says_so(path: Any) -> None:
    damage(path)
    damage(copy_of(path))
    assert "there is no usable copy" in await refusal(path)


def damage_schema(path: Path) -> None:
    """Put a byte that is not UTF-8 where SQLite quotes it in its error."""
    path.write_bytes(path.read_bytes().replace(b"CREATE TABLE", b"CREATE T\xffBLE", 1))


async def test_a_copy_with_an_undecodable_schema_is_replaced(path: Any) -> None:
    damage_schema(copy_of(path))
    async with opened(path) as store:
        assert store.catalog.counts()["nodes"] == NODES
    assert b"T\xffBLE" not in copy_of(path).read_bytes()


async def test_a_catalog_with_an_undecodable_schema_is_refused(path: Any) -> None:
    damage_schema(path)
    assert re.search("is damaged.* go back to the checked copy", await refusal(path))
    damage_schema(copy_of(path))
    assert re.search("is damaged.* there is no usable copy", await refusal(path))


# Permissions


@pytest.mark.parametrize("name", ["catalog.db", "catalog.db-wal", "catalog.copy.db"])
@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620, 0o602])
async def test_a_file_that_others_may_read_or_write_is_refused_until_its_mode_is_fixed(
    path: Any, name: str, mode: int
) -> None:
    file = path.with_name(name)
    file.touch()
    file.chmod(mode)
    message = await refusal(path)
    assert f"has mode {mode:04o}" in message
    run_command_of(message, "chmod")
    async with opened(path) as store:
        assert store.catalog.counts()["nodes"] == NODES


@pytest.mark.parametrize("name", ["catalog.db", "catalog.copy.db"])
async def test_a_file_of_another_user_is_refused(
    path: Any, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    give_away(path.with_name(name), monkeypatch)
    assert re.search(r"belongs to user .*chown \d+ ", await refusal(path))


async def test_all_files_are_private_while_the_catalog_is_in_use(path: Any) -> None:
    old = os.umask(0)
    try:
        async with opened(path) as store:
            await store.register(registration(NODES))
            modes: dict[str, Any] = {
                f.name: f.stat().st_mode & 0o777 for f in path.parent.iterdir()
            }
    finally:
        os.umask(old)
    assert {"catalog.db", "catalog.db-wal", "catalog.db-shm", "catalog.copy.db"} <= set(modes)
    assert set(modes.values()) == {0o600}


async def test_every_folder_that_is_made_for_a_catalog_is_private(tmp_path: Path) -> None:
    async with opened(tmp_path / "a" / "b" / "catalog.db"):
        assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("a", "a/b")] == [0o700] * 2


async def test_deleted_data_is_in_no_file_after_a_stop(path: Any) -> None:
    secret = "token-3f1c" * 8
    async with opened(path) as store:
        node = NodeEntry(node="secret", address="x", meta={"token": secret})
        await store.register(Registration(node=node))
    assert secret.encode() in path.read_bytes()
    async with opened(path) as store:
        await store.deregister(Deregistration(node="secret"))
    for file in path.parent.iterdir():
        assert secret.encode() not in file.read_bytes(), file
