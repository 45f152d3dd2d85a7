"""Catalogs in released formats open without loss. `tests/data` has a sample of each."""

import gzip
import json
import sqlite3
from contextlib import closing
from typing import Any
lazy from pathlib import Path

import pytest

from agent.model.entries import (
    CheckEntry,
    Deregistration,
    KeyEntry,
    NodeEntry,
    Registration,
    ServiceEntry,
    Status,
)
from agent.store.store import Store
from agent.store.writes import ConflictError, KeyOperation
from tests import ROOT
from tests.support.etcd import contents, etcd_cluster, opened

SAMPLES = ROOT / "tests" / "data"
TABLES = ("last", "nodes", "services", "checks")

WEB_1 = NodeEntry(
    node="Web-1",
    address="10.0.0.1",
    id="aaaaaaaa-0000-0000-0000-000000000001",
    tagged_addresses={"lan": "10.0.0.1", "wan": "203.0.113.5"},
    meta={"rack": "3", "Straße": "Übergrößenträger ☃ 東京"},
    create_index=2,
    modify_index=2,
)
NODES = [
    NodeEntry(node="node-0", address="10.0.1.0", create_index=7, modify_index=7),
    NodeEntry(node="node-1", address="10.0.1.99", create_index=8, modify_index=10),
    NodeEntry(node="node-2", address="10.0.1.2", create_index=9, modify_index=9),
    WEB_1,
    NodeEntry(node="データベース", address="fd00::2", create_index=4, modify_index=4),
]
SMALL_SERVICES = [
    ServiceEntry(
        node=f"node-{i}",
        id="web",
        service="web",
        tags=(f"t{i}",),
        port=8000 + i,
        create_index=7 + i,
        modify_index=7 + i,
    )
    for i in range(3)
]
SERVICES = {
    "db": [ServiceEntry(node="Web-1", id="db", service="db", create_index=3, modify_index=3)],
    "web": [
        *SMALL_SERVICES,
        ServiceEntry(
            node="Web-1",
            id="web-80",
            service="Web",
            tags=("v1", "größer", "a"),
            port=80,
            address="10.0.0.9",
            meta={"version": "1.2", "emoji": "🦀"},
            tagged_addresses={"lan": ("10.0.0.9", 80), "wan": ("203.0.113.5", 8080)},
            weights=(10, 2),
            enable_tag_override=True,
            create_index=2,
            modify_index=2,
        ),
    ],
}
CHECKS = [
    *(
        CheckEntry(
            node=service.node,
            check_id="c",
            name="c",
            service_id="web",
            service_name="web",
            service_tags=service.tags,
            create_index=service.create_index,
            modify_index=service.modify_index,
        )
        for service in SMALL_SERVICES
    ),
    CheckEntry(
        node="Web-1",
        check_id="serfHealth",
        name="Serf Health Status",
        status=Status.PASSING,
        output="Agent alive and reachable",
        create_index=2,
        modify_index=2,
    ),
    CheckEntry(
        node="Web-1",
        check_id="web",
        name="HTTP",
        status=Status.WARNING,
        notes="seen by ☎",
        output='line one\nline "two" \x00 end',
        service_id="web-80",
        service_name="Web",
        service_tags=("v1", "größer", "a"),
        definition={
            "HTTP": "http://10.0.0.9/",
            "Interval": "10s",
            "Header": {"X-A": ["1", "2"]},
        },
        create_index=2,
        modify_index=2,
    ),
]


def sample(path: Path, version: int = 1) -> Path:
    path.touch(mode=0o600)
    path.write_bytes(gzip.decompress((SAMPLES / f"catalog-version-{version}.db.gz").read_bytes()))
    return path


def rows(path: Path) -> dict[str, list[Any]]:
    with closing(sqlite3.connect(path)) as db:
        return {table: list(db.execute(f"SELECT * FROM {table}")) for table in TABLES}  # noqa: S608


async def test_a_catalog_of_version_1_keeps_every_row_and_accepts_writes(tmp_path: Path) -> None:
    path = sample(tmp_path / "catalog.db")
    written = rows(path)

    store = Store(path)
    try:
        await store.start()
        assert store.index == 10
        assert store.catalog.nodes() == NODES
        assert store.catalog.services() == SERVICES
        assert store.catalog.checks() == CHECKS
    finally:
        await store.close()
    assert rows(path) == written

    store = Store(path)
    try:
        await store.start()
        assert await store.deregister(Deregistration(node="web-1", service_id="db")) == 11
        assert await store.register(Registration(node=NodeEntry(node="new", address="x"))) == 12
    finally:
        await store.close()


async def test_a_server_of_version_1_killed_during_its_first_run_loses_nothing(
    tmp_path: Path,
) -> None:
    """The main file has no tables or version yet: all writes are in the write-ahead log."""
    path, log = tmp_path / "catalog.db", tmp_path / "catalog.db-wal"
    with closing(sqlite3.connect(tmp_path / "alive.db", isolation_level=None)) as db:
        db.execute("PRAGMA journal_mode = WAL")
        with closing(sqlite3.connect(sample(tmp_path / "sample.db"))) as written:
            statements = written.execute("SELECT sql FROM sqlite_master WHERE sql NOT NULL")
            schema = "".join(f"{sql};" for (sql,) in statements)
        marks = "PRAGMA application_id = 0x676F7373; PRAGMA user_version = 1;"
        db.executescript(f"BEGIN IMMEDIATE;{marks}{schema}COMMIT;")
        db.execute("INSERT INTO last VALUES (2)")
        body = '{"node":"n","address":"10.0.0.1","id":"","tagged_addresses":{},"meta":{}}'
        db.execute("INSERT INTO nodes VALUES ('n', '', ?, 2, 2)", (body,))
        for file, name in ((path, "alive.db"), (log, "alive.db-wal")):
            file.touch(mode=0o600)
            file.write_bytes((tmp_path / name).read_bytes())
    assert path.read_bytes()[68:72] == bytes(4)

    store = Store(path)
    try:
        await store.start()
        assert [node.address for node in store.catalog.nodes()] == ["10.0.0.1"]
    finally:
        await store.close()


async def test_a_catalog_of_version_1_accepts_keys(tmp_path):
    path = sample(tmp_path / "catalog.db")
    for expected in ([], ["a"]):
        store = Store(path)
        try:
            await store.start()
            assert [entry.key for entry in store.keys.tree("")] == expected
            await store.write(KeyOperation("set", "a"))
        finally:
            await store.close()


async def test_a_catalog_of_version_2_opens_with_keys_sessions_and_tokens(tmp_path):
    store = Store(sample(tmp_path / "catalog.db", version=2))
    try:
        await store.start()
        assert store.catalog.checks() == CHECKS
        assert store.keys.get("é/held") == KeyEntry(
            "é/held", b"\0\xff", 2**64 - 1, 1, "held", 12, 12
        )
        assert [(one.id, one.ttl) for one in store.sessions.all()] == [("held", "1h")]
        assert store.tokens.get("root").management
        with pytest.raises(ConflictError, match="lock delay"):
            await store.write(KeyOperation("lock", "é/ended", session="held"))
    finally:
        await store.close()


@pytest.mark.system
async def test_etcd_records_of_format_1_open_and_accept_writes(tmp_path):
    """The sample is a copy of the version 2 catalog, plus one locked key."""
    async with etcd_cluster(tmp_path) as etcd:
        for record in json.loads(gzip.decompress((SAMPLES / "etcd-format-1.json.gz").read_bytes())):
            await etcd.members[0].call("kv/put", record)
        async with (
            opened(etcd.url()) as store,
            opened(sample(tmp_path / "catalog.db", 2)) as original,
        ):
            entry = store.keys.get("long")
            assert (entry.value, entry.session) == (bytes(300), "held")
            await store.write(KeyOperation("delete", "long"))
            assert contents(store) == contents(original)
