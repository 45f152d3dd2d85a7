"""Writes one change to the SQLite tables. Rules, replicas and copies all go through `execute`."""

from typing import Any
lazy import sqlite3

from agent.model.entries import (
    PREFIX_END,
    CheckEntry,
    Entry,
    KeyEntry,
    NodeEntry,
    ServiceEntry,
    SessionEntry,
    TokenEntry,
    folded,
)
from agent.store.changes import (
    BootstrapClosed,
    Change,
    KeysRemoved,
    LockDelay,
    LockDelayEnded,
    Removed,
    SessionEnded,
    SessionRenewed,
    TokenRemoved,
)
from agent.store.rows import body_of

__all__ = ["execute"]


def _upsert(table: str, key: str, others: str) -> str:
    """Build an insert that updates in place; REPLACE would delete the row's children."""
    updated = [*others.split(), "create_index", "modify_index"]
    columns = [*key.split(), *updated]
    return (
        f"INSERT INTO {table} ({', '.join(columns)}) VALUES ({', '.join('?' * len(columns))})"  # noqa: S608
        f" ON CONFLICT ({', '.join(key.split())}) DO UPDATE"
        f" SET {', '.join(f'{name} = excluded.{name}' for name in updated)}"
    )


_PUT_KEY = _upsert("keys", "key", "flags lock_index session value")
_PUT_NODE = _upsert("nodes", "node", "id body")
_PUT_SERVICE = _upsert("services", "node id", "body")
_PUT_CHECK = _upsert("checks", "node id", "service body")
_PUT_SESSION = _upsert("sessions", "id", "node body")
_PUT_TOKEN = _upsert("tokens", "id", "body")
_REMOVE = {
    NodeEntry: "DELETE FROM nodes WHERE node = ?",
    ServiceEntry: "DELETE FROM services WHERE node = ? AND id = ?",
    CheckEntry: "DELETE FROM checks WHERE node = ? AND id = ?",
}


def execute(db: sqlite3.Connection, change: Change) -> bool:
    """Apply a change. Return False if what it removes or renews does not exist."""
    if isinstance(change, SessionRenewed):
        return bool(db.execute("SELECT 1 FROM sessions WHERE id = ?", (change.id,)).fetchone())
    statement, *values = _statement(change)
    changed = db.execute(statement, values).rowcount > 0
    if isinstance(change, SessionEntry):
        checks = (*change.node_checks, *change.service_checks)
        rows = [(change.id, check, folded(change.node)) for check in checks]
        db.executemany("INSERT OR IGNORE INTO session_checks VALUES (?, ?, ?)", rows)
    return changed


def _statement(c: Change) -> tuple[Any, ...]:  # noqa: C901, PLR0912 - one case per kind of change
    match c:
        case KeyEntry():
            fields = c.flags.to_bytes(8), c.lock_index, c.session, c.value
            return _PUT_KEY, c.key, *fields, c.create_index, c.modify_index
        case KeysRemoved(recurse=True):
            return "DELETE FROM keys WHERE key >= ? AND key < ?", c.key, c.key + PREFIX_END
        case KeysRemoved():
            return "DELETE FROM keys WHERE key = ?", c.key
        case NodeEntry():
            return _PUT_NODE, folded(c.node), folded(c.id), *_body(c)
        case ServiceEntry():
            return _PUT_SERVICE, folded(c.node), c.id, *_body(c)
        case CheckEntry():
            return _PUT_CHECK, folded(c.node), c.check_id, c.service_id or None, *_body(c)
        case Removed():
            return _REMOVE[c.kind], c.node, *([] if c.kind is NodeEntry else [c.id])
        case SessionEntry():
            return _PUT_SESSION, c.id, folded(c.node), *_body(c)
        case SessionEnded():
            return "DELETE FROM sessions WHERE id = ?", c.id
        case LockDelay():
            return "REPLACE INTO lock_delays VALUES (?, ?, ?)", c.key, c.session, c.seconds
        case LockDelayEnded():
            return "DELETE FROM lock_delays WHERE session = ?", c.session
        case TokenEntry():
            return _PUT_TOKEN, c.id, *_body(c)
        case TokenRemoved():
            return "DELETE FROM tokens WHERE id = ?", c.id
        case BootstrapClosed():
            return "INSERT INTO acl_bootstrap VALUES (?)", c.index
    raise AssertionError(type(c))


def _body(entry: Entry | SessionEntry | TokenEntry) -> tuple[str, int, int]:
    return body_of(entry), entry.create_index, entry.modify_index
