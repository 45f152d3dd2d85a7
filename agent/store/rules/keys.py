"""Rules for keys and locks. Error texts are Consul's, because clients search in them.

Locks are advisory: a locked key can be written or deleted without the session. Unlike in Consul 1.8.7, such
a write keeps the lock index, which clients use to tell one holder from the next.

An operation checks all its conditions before it runs its one modifying statement. The engine relies on this
and sets no savepoint for it.
"""

from collections.abc import Callable, Sequence
from contextlib import closing

from agent.model.entries import PREFIX_END, KeyEntry, SessionEntry, StoreError, key_problem
from agent.store.changes import KeysRemoved, LockDelay
from agent.store.rows import KEYS, key_from
from agent.store.writes import ConflictError, KeyOperation
lazy from agent.store.rules.draft import Draft

__all__ = ["apply", "free_locks"]

MAX_LOCK_DELAY = 60.0
"""Seconds. As in Consul, a session may have a longer lock delay, but only this much takes effect."""
CHANGE_SIZE = 27
"""The fewest bytes that etcd's engine adds to the name of a key."""

_ONE = f"{KEYS} WHERE key = ?"
_TREE = f"{KEYS} WHERE key >= ? AND key < ? ORDER BY key"
_HELD = f"{KEYS} WHERE session = ? AND session != '' ORDER BY key"

type _Entries = Sequence[KeyEntry]


def apply(draft: Draft, op: KeyOperation) -> _Entries:
    """Run one operation and return the entries that it read or wrote.

    Raises:
        ConflictError: its condition is not met.
        StoreError: it is invalid.
    """
    if problem := key_problem(op.key):
        raise StoreError(problem)
    if op.verb == "get-tree":
        return [key_from(row) for row in draft.db.execute(_TREE, (op.key, op.key + PREFIX_END))]
    if op.verb == "delete-tree":
        draft.make(KeysRemoved(op.key, recurse=True))
        return ()
    if not op.key:
        raise StoreError("Must provide key")
    if op.verb not in _VERBS:
        raise StoreError(f'unknown KV verb "{op.verb[:60]}"')
    return _VERBS[op.verb](draft, op, draft.find(key_from, _ONE, op.key))


def free_locks(draft: Draft, session: SessionEntry) -> None:
    """Release or delete the keys of a session that ends, and start their lock delay.

    Each change takes the length of its key and `CHANGE_SIZE` from `Draft.room`.
    """
    seconds = min(session.lock_delay_ns / 1e9, MAX_LOCK_DELAY)
    held: list[KeyEntry] = []
    with closing(draft.db.execute(_HELD, (session.id,))) as rows:
        while draft.room >= 0 and (row := rows.fetchone()):
            held.append(key_from(row))
            draft.room -= (len(held[-1].key) + CHANGE_SIZE) * (2 if seconds else 1)
    for entry in held:
        if seconds:
            draft.make(LockDelay(entry.key, session.id, seconds))
        if session.behavior == "delete":
            _delete(draft, KeyOperation("delete", entry.key), entry)
        else:
            _put(draft, KeyOperation("unlock", entry.key, entry.value, entry.flags), entry, "")


def _put(draft: Draft, op: KeyOperation, old: KeyEntry | None, session: str) -> _Entries:
    """Store the value and flags of an operation, with `session` as the holder of the key."""
    if old is None:
        created, locks = draft.index, 1 if session else 0
    elif (old.value, old.flags, old.session) == (op.value, op.flags, session):
        return (old,)
    else:
        created, locks = old.create_index, old.lock_index + (session not in {"", old.session})
    entry = KeyEntry(op.key, op.value, op.flags, locks, session, created, draft.index)
    draft.make(entry)
    return (entry,)


def _set(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    return _put(draft, op, old, old.session if old else "")


def _cas(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if op.index != (old.modify_index if old else 0):
        raise ConflictError(f'failed to set key "{op.key}", index is stale')
    return _set(draft, op, old)


def _lock(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if draft.find(bool, "SELECT 1 FROM lock_delays WHERE key = ?", op.key):
        raise ConflictError(f'failed to lock key "{op.key}" due to lock delay')
    session = _session(op)
    if not draft.find(bool, "SELECT 1 FROM sessions WHERE id = ?", session):
        raise StoreError(f'invalid session "{op.session[:60]}"')
    if old is not None and old.session not in {"", session}:
        raise ConflictError(f'failed to lock key "{op.key}", lock is already held')
    return _put(draft, op, old, session)


def _unlock(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if _session(op) != (old.session if old else ""):
        raise ConflictError(
            f'failed to unlock key "{op.key}", lock isn\'t held, or is held by another session'
        )
    return _put(draft, op, old, "")


def _session(op: KeyOperation) -> str:
    if not op.session:
        raise StoreError("missing session")
    return op.session.lower()


def _delete(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is not None:
        draft.make(KeysRemoved(op.key))
    return ()


def _delete_cas(draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is not None and old.modify_index != op.index:
        raise ConflictError(f'failed to delete key "{op.key}", index is stale')
    return _delete(draft, op, old)


def _get(_draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is None:
        raise ConflictError(f'key "{op.key}" doesn\'t exist')
    return (old,)


def _check_index(_draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is None:
        raise ConflictError(f'failed to check index, key "{op.key}" doesn\'t exist')
    if old.modify_index != op.index:
        raise ConflictError(
            f'failed index check for key "{op.key}",'
            f" current modify index {old.modify_index} != {op.index}"
        )
    return (old,)


def _check_session(_draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is None:
        raise ConflictError(f'failed to check session, key "{op.key}" doesn\'t exist')
    if old.session != op.session.lower():
        raise ConflictError(
            f'failed session check for key "{op.key}",'
            f' current session "{old.session}" != "{op.session[:60]}"'
        )
    return (old,)


def _check_not_exists(_draft: Draft, op: KeyOperation, old: KeyEntry | None) -> _Entries:
    if old is not None:
        raise ConflictError(f'key "{op.key}" exists')
    return ()


_VERBS: dict[str, Callable[[Draft, KeyOperation, KeyEntry | None], _Entries]] = {
    "set": _set,
    "cas": _cas,
    "lock": _lock,
    "unlock": _unlock,
    "delete": _delete,
    "delete-cas": _delete_cas,
    "get": _get,
    "check-index": _check_index,
    "check-session": _check_session,
    "check-not-exists": _check_not_exists,
}
