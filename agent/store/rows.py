"""The SQLite schema, its migrations, and the encoding of rows.

A row has lookup columns, two indexes, and the rest of the entry as JSON, so a new field needs no
migration. Foreign keys delete the services and checks of a removed node or service.
"""

import json
from dataclasses import fields
from typing import Any
lazy import sqlite3
lazy from collections.abc import Iterator

from agent.model.entries import (
    CheckEntry,
    Entry,
    KeyEntry,
    NodeEntry,
    ServiceEntry,
    SessionEntry,
    Status,
    TokenEntry,
)
from agent.store.changes import BootstrapClosed, Change, LockDelay

__all__ = [
    "APPLICATION",
    "KEYS",
    "VERSION",
    "body_of",
    "check_from",
    "key_from",
    "load",
    "node_from",
    "service_from",
    "session_from",
    "token_from",
    "upgrade",
]

APPLICATION = 0x67_6F_73_73
"""``PRAGMA application_id``: the letters "goss", by which ``file`` and we recognise a catalog."""

_VERSION_1 = """
CREATE TABLE last (write INTEGER NOT NULL);
INSERT INTO last VALUES (1);
CREATE TABLE nodes (
    node TEXT PRIMARY KEY,  -- in lower case, as in the other tables
    id TEXT NOT NULL,
    body TEXT NOT NULL,
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL
) WITHOUT ROWID;
CREATE INDEX nodes_by_id ON nodes (id) WHERE id != '';
CREATE TABLE services (
    node TEXT NOT NULL REFERENCES nodes ON DELETE CASCADE,
    id TEXT NOT NULL,
    body TEXT NOT NULL,
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL,
    PRIMARY KEY (node, id)
) WITHOUT ROWID;
CREATE TABLE checks (
    node TEXT NOT NULL REFERENCES nodes ON DELETE CASCADE,
    id TEXT NOT NULL,
    service TEXT,  -- NULL for a check of the node
    body TEXT NOT NULL,
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL,
    PRIMARY KEY (node, id),
    FOREIGN KEY (node, service) REFERENCES services (node, id) ON DELETE CASCADE
) WITHOUT ROWID;
CREATE INDEX checks_by_service ON checks (node, service);
"""
_VERSION_2 = """
CREATE TABLE keys (
    key TEXT NOT NULL PRIMARY KEY,
    flags BLOB NOT NULL,  -- 8 bytes, big-endian: SQLite's integers are signed
    lock_index INTEGER NOT NULL,
    session TEXT NOT NULL,  -- empty while the key is free
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL,
    value BLOB NOT NULL
);
CREATE INDEX keys_by_session ON keys (session) WHERE session != '';
CREATE TABLE sessions (
    id TEXT PRIMARY KEY,
    node TEXT NOT NULL,
    body TEXT NOT NULL,
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL
) WITHOUT ROWID;
CREATE INDEX sessions_by_node ON sessions (node);
CREATE TABLE session_checks (
    session TEXT NOT NULL REFERENCES sessions ON DELETE CASCADE,
    id TEXT NOT NULL,  -- key columns first, or the integrity check of SQLite 3.40 reports false NULLs
    node TEXT NOT NULL,
    PRIMARY KEY (session, id)
) WITHOUT ROWID;
CREATE INDEX sessions_by_check ON session_checks (node, id);
CREATE TABLE lock_delays (
    key TEXT PRIMARY KEY,
    session TEXT NOT NULL,
    seconds REAL NOT NULL
) WITHOUT ROWID;
CREATE INDEX lock_delays_by_session ON lock_delays (session);
CREATE TABLE tokens (
    id TEXT PRIMARY KEY,
    body TEXT NOT NULL,
    create_index INTEGER NOT NULL,
    modify_index INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE acl_bootstrap (write INTEGER NOT NULL);  -- when the first management token was made
"""
_MIGRATIONS = (_VERSION_1, _VERSION_2)
"""Each script leads from the previous version to its own. Released scripts never change."""
VERSION = len(_MIGRATIONS)
"""``PRAGMA user_version`` of an up-to-date file."""

KEYS = "SELECT key, value, flags, lock_index, session, create_index, modify_index FROM keys"
"""Selects the rows that `key_from` decodes."""

_COLUMNS = frozenset({"create_index", "modify_index", "memo"})


def upgrade(db: sqlite3.Connection) -> None:
    """Bring an empty or older database to the current version, in one transaction."""
    if missing := "".join(_MIGRATIONS[_version(db) :]):
        marks = f"PRAGMA application_id = {APPLICATION}; PRAGMA user_version = {VERSION};"
        db.executescript(f"BEGIN IMMEDIATE;{marks}{missing}COMMIT;")


def _version(db: sqlite3.Connection) -> int:
    return int(db.execute("PRAGMA user_version").fetchone()[0])


def body_of(entry: Entry | SessionEntry | TokenEntry) -> str:
    """Encode an entry as JSON, without its indexes."""
    body = {f.name: getattr(entry, f.name) for f in fields(entry) if f.name not in _COLUMNS}
    return json.dumps(body, ensure_ascii=False, separators=(",", ":"))


def node_from(row: tuple[str, int, int]) -> NodeEntry:
    """The node of a row: body, create index, modify index."""
    return NodeEntry(**_body(row))


def service_from(row: tuple[str, int, int]) -> ServiceEntry:
    """The service of a row."""
    body = _body(row)
    body["tags"] = tuple(body["tags"])
    body["weights"] = tuple(body["weights"])
    body["tagged_addresses"] = {k: tuple(v) for k, v in body["tagged_addresses"].items()}
    return ServiceEntry(**body)


def check_from(row: tuple[str, int, int]) -> CheckEntry:
    """The check of a row."""
    body = _body(row)
    body["status"] = Status(body["status"])
    body["service_tags"] = tuple(body["service_tags"])
    return CheckEntry(**body)


def key_from(row: tuple[str, bytes, bytes, int, str, int, int]) -> KeyEntry:
    """The key of a row that `KEYS` selected."""
    return KeyEntry(row[0], row[1], int.from_bytes(row[2]), *row[3:])


def session_from(row: tuple[str, int, int]) -> SessionEntry:
    """The session of a row."""
    body = _body(row)
    body["node_checks"] = tuple(body["node_checks"])
    body["service_checks"] = tuple(body["service_checks"])
    return SessionEntry(**body)


def token_from(row: tuple[str, int, int]) -> TokenEntry:
    """The token of a row."""
    return TokenEntry(**_body(row))


def load(db: sqlite3.Connection) -> Iterator[Change]:
    """Yield the changes that lead from an empty store to this one, nodes first.

    Raises:
        ValueError: a body is not what `body_of` wrote; so do KeyError, TypeError and AttributeError.
    """
    select = "SELECT body, create_index, modify_index FROM"
    yield from map(node_from, db.execute(f"{select} nodes"))
    yield from map(service_from, db.execute(f"{select} services"))
    yield from map(check_from, db.execute(f"{select} checks"))
    if _version(db) < 2:  # a file is upgraded only after it has been read without an error
        return
    yield from map(key_from, db.execute(f"{KEYS} ORDER BY key"))
    yield from map(session_from, db.execute(f"{select} sessions"))
    yield from map(token_from, db.execute(f"{select} tokens"))
    for row in db.execute("SELECT key, session, seconds FROM lock_delays"):
        yield LockDelay(*row)
    for row in db.execute("SELECT write FROM acl_bootstrap"):
        yield BootstrapClosed(*row)


def _body(row: tuple[str, int, int]) -> dict[str, Any]:
    text, create_index, modify_index = row
    return {**json.loads(text), "create_index": create_index, "modify_index": modify_index}
