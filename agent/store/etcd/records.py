"""Format 1 of the records under ``gossip/<datacenter>/``.

    last                      the `Head`
    notes                     removals and renewals of the transaction that wrote it last
    c/<node>/n, s/<id>, c/<id>    a node, its services and its checks
    k/<key>                   a key with its value
    l/<key>                   newer lock and flags for a long value, which is then not sent again
    s/<id>, d/<id>/<key>      a session, and the lock delays that it left
    a/<digest>, bootstrap     an ACL token (etcd logs keys), and the end of the ACL bootstrap
    t/id                      a random value that tells a store from another in its place
    t/...                     markers outside the order of writes; see `election` and `unused`

Records carry their own indexes instead of using etcd's revisions. So writes to one key can share a
transaction, both engines count alike, and a copy between them keeps every index.
"""

import json
import os
import struct
from dataclasses import astuple, dataclass, field, replace
from typing import Any
lazy from collections.abc import Callable, Mapping

from agent.model.entries import (
    CheckEntry,
    KeyEntry,
    NodeEntry,
    ServiceEntry,
    SessionEntry,
    TokenEntry,
    folded,
)
from agent.secrets.credentials import digest
from agent.store import rows
from agent.store.catalog_file import index_after_restore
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
from agent.store.etcd.client import DeniedError, prefix_end

__all__ = [
    "HEAD",
    "IDENTITY",
    "MARKERS",
    "MAX_WRITERS",
    "NOTES",
    "Head",
    "Note",
    "Record",
    "decode_notes",
    "decode_records",
    "deleted_ranges",
    "encode_note",
    "index_in",
    "name_of",
    "new_identity",
    "node_prefix",
    "value_of",
]

FORMAT = 1
HEAD, NOTES, MARKERS = b"last", b"notes", b"t/"
IDENTITY = MARKERS + b"id"
MAX_WRITERS = 16
"""Writers whose last transaction the head remembers. Each start of a server is a new writer."""

Record = (
    NodeEntry
    | ServiceEntry
    | CheckEntry
    | KeyEntry
    | SessionEntry
    | TokenEntry
    | LockDelay
    | BootstrapClosed
)
"""A change that puts a record."""
Note = Removed | KeysRemoved | SessionEnded | SessionRenewed | LockDelayEnded | TokenRemoved
"""Any other change."""

_KEY = struct.Struct(">4QB")  # flags, lock index, create index, modify index, length of the session
_CATALOG: dict[str, Any] = {"n": NodeEntry, "s": ServiceEntry, "c": CheckEntry}
_NOTES: dict[str, Any] = {
    "keys": KeysRemoved,
    "session": SessionEnded,
    "renew": SessionRenewed,
    "delay": LockDelayEnded,
    "token": TokenRemoved,
}
_TAGS = {kind: tag for tag, kind in (_CATALOG | _NOTES).items()}
_DECODERS: dict[bytes, Callable[[Any], Record]] = {
    b"c/n": rows.node_from,
    b"c/s": rows.service_from,
    b"c/c": rows.check_from,
    b"s": rows.session_from,
    b"a": rows.token_from,
}


@dataclass(slots=True)
class Head:
    """The record that every transaction compares and replaces.

    Attributes:
        index: of the last write.
        id: random, and unique to the transaction. That of a server also has the index; see `index_in`.
        after: `id` of the previous head. With `puts` it reveals events that a watch has lost.
        puts: number of other records that the transaction wrote.
        writers: the last `id` of each writer, the latest writer last. From it, a server learns the
            outcome of a lost request, and whether the store still has a write that it has seen.
        restored: index of the last restore. No key reports a lower modify index.
        copying: `gossip store copy` has not finished.
    """

    index: int = 1
    id: str = field(default_factory=lambda: os.urandom(8).hex())
    after: str = ""
    puts: int = 0
    writers: dict[str, str] = field(default_factory=dict)
    restored: int = 0
    copying: bool = False

    def encode(self) -> bytes:
        """Return the record's value. Transactions compare these exact bytes."""
        return _json(
            {"format": FORMAT} | {name: getattr(self, name) for name in self.__match_args__}
        )

    @classmethod
    def decode(cls, value: bytes) -> Head:
        """Read the record. Raises `DeniedError` if this version cannot."""
        try:
            fields = json.loads(value)
            if (found := fields.pop("format")) != FORMAT:
                raise DeniedError(f"the store has format {found}, not {FORMAT}: upgrade this agent")
            return cls(**fields)
        except ValueError, KeyError, TypeError, AttributeError:
            raise DeniedError(
                "the record `last` is damaged or belongs to another program"
            ) from None

    def contradicts(self, earlier: Head) -> bool:
        """Whether this head cannot be a head that was seen earlier, nor follow from it."""
        return self.index <= earlier.index and self.id != earlier.id

    def successor(self, index: int, puts: int, writer: str) -> Head:
        """Return the head for the next transaction."""
        mark = f"{os.urandom(8).hex()}@{index}"
        head = Head(index, mark, after=self.id, puts=puts, restored=self.restored)
        others = [pair for pair in self.writers.items() if pair[0] != writer]
        head.writers = dict([*others[1 - MAX_WRITERS :], (writer, head.id)])
        return head

    @classmethod
    def after_restore(cls, index: int) -> Head:
        """Return a head beyond every index that clients may hold. Servers reload when they see it."""
        restored = index_after_restore(index)
        return cls(restored, restored=restored)


def index_in(head_id: str) -> int | None:
    """Return the index in the `Head.id` of a server's transaction. Release 0.9.9 wrote none."""
    index = head_id.partition("@")[2]
    return int(index) if index.isdecimal() else None


def new_identity() -> dict[bytes, bytes]:
    """Return the marker for a store that is begun or copied."""
    return {IDENTITY: os.urandom(8).hex().encode()}


def name_of(record: Record) -> bytes:
    """Return the key of a record, relative to the root."""
    match record:
        case KeyEntry():
            name = f"k/{record.key}"
        case NodeEntry():
            name = f"{node_prefix(record.node)}n"
        case ServiceEntry():
            name = f"{node_prefix(record.node)}s/{record.id}"
        case CheckEntry():
            name = f"{node_prefix(record.node)}c/{record.check_id}"
        case SessionEntry():
            name = f"s/{record.id}"
        case LockDelay():
            name = f"d/{record.session}/{record.key}"
        case TokenEntry():
            name = f"a/{digest(record.id).hex()}"
        case BootstrapClosed():
            name = "bootstrap"
    return name.encode()


def value_of(record: Record) -> bytes:
    """Return the value of a record."""
    match record:
        case KeyEntry():
            session = record.session.encode()
            numbers = record.flags, record.lock_index, record.create_index, record.modify_index
            return _KEY.pack(*numbers, len(session)) + session + record.value
        case LockDelay():
            return _json(record.seconds)
        case BootstrapClosed():
            return _json(record.index)
        case _:
            return f"{record.create_index} {record.modify_index} {rows.body_of(record)}".encode()


def decode_records(
    values: Mapping[bytes, bytes], stored: Callable[[str], KeyEntry | None] = lambda _: None
) -> list[Record]:
    """Decode records, parents first. `stored` finds the value for a lock record without its key."""
    records: dict[bytes, Record] = {}
    for name, value in sorted(values.items()):
        kind, _, rest = name.partition(b"/")
        if kind == b"k":
            records[name] = _key(rest, value)
        elif kind == b"l":
            lock = _key(rest, value)
            base = records.get(b"k/" + rest) or stored(lock.key)
            if isinstance(base, KeyEntry) and lock.modify_index > base.modify_index:
                records[b"k/" + rest] = replace(lock, value=base.value)
        elif kind == b"d":
            session, _, key = rest.decode().partition("/")
            records[name] = LockDelay(key, session, float(value))
        elif kind == b"bootstrap":
            records[name] = BootstrapClosed(int(value))
        else:
            created, modified, body = value.split(b" ", 2)
            decode = _DECODERS[b"c/" + rest.split(b"/")[1] if kind == b"c" else kind]
            records[name] = decode((body, int(created), int(modified)))
    return sorted(records.values(), key=lambda record: isinstance(record, CheckEntry))


def encode_note(note: Note) -> bytes:
    """Return one line of the ``notes`` record."""
    if isinstance(note, Removed):
        return _json([_TAGS[note.kind], note.node, note.id])
    return _json([_TAGS[type(note)], *astuple(note)])


def decode_notes(value: bytes) -> list[Change]:
    """Decode the ``notes`` record."""
    return [
        Removed(_CATALOG[tag], *fields) if tag in _CATALOG else _NOTES[tag](*fields)
        for tag, *fields in map(json.loads, value.splitlines())
    ]


def deleted_ranges(note: Note) -> list[tuple[bytes, bytes]]:
    """Return the half-open ranges of keys that a note deletes."""
    match note:
        case KeysRemoved():
            return [_range(f"{kind}/{note.key}", prefix=note.recurse) for kind in "kl"]
        case Removed() if note.kind is NodeEntry:
            return [_range(node_prefix(note.node), prefix=True)]
        case Removed():
            return [_range(f"{node_prefix(note.node)}{_TAGS[note.kind]}/{note.id}")]
        case SessionEnded():
            return [_range(f"s/{note.id}")]
        case LockDelayEnded():
            return [_range(f"d/{note.session}/", prefix=True)]
        case TokenRemoved():
            return [_range(f"a/{digest(note.id).hex()}")]
        case SessionRenewed():
            return []


def _range(name: str, *, prefix: bool = False) -> tuple[bytes, bytes]:
    start = name.encode()
    return start, prefix_end(start) if prefix else start + b"\0"


def node_prefix(name: str) -> str:
    """Return the prefix of a node's record, services and checks, relative to the root."""
    return f"c/{folded(name).replace('%', '%25').replace('/', '%2F')}/"


def _key(name: bytes, value: bytes) -> KeyEntry:
    flags, locks, created, modified, length = _KEY.unpack_from(value)
    end = _KEY.size + length
    return KeyEntry(
        name.decode(), value[end:], flags, locks, value[_KEY.size : end].decode(), created, modified
    )


def _json(value: object) -> bytes:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()
