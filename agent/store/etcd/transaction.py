"""Turns changes into one etcd transaction, within etcd's default limits."""

from bisect import bisect_left
from dataclasses import replace
lazy from collections.abc import Callable, Iterable, Iterator

from agent.model.entries import KeyEntry
from agent.store.etcd.client import Json, encode
from agent.store.etcd.records import (
    HEAD,
    NOTES,
    Head,
    Record,
    deleted_ranges,
    encode_note,
    name_of,
    value_of,
)
lazy from agent.store.changes import Change

__all__ = ["MAX_BYTES", "Transaction", "put"]

MAX_BYTES = 1400 * 1024
"""etcd accepts requests of 1.5 MiB; the rest is left for the head."""
OVERHEAD = 16
"""Bytes that etcd's encoding adds to a key."""
FAN_OUT = 40
"""etcd allows 128 operations summed over the levels of nesting. Three levels of 40 hold 64,000."""
LONG_VALUE = 256
"""A longer value is not sent again when only its lock or flags change."""


class Transaction:
    """Collects changes. `stored` returns a key as it is before the transaction."""

    def __init__(
        self, root: bytes, stored: Callable[[str], KeyEntry | None] = lambda _: None
    ) -> None:
        self.root = root
        self._stored = stored
        self.size = 0
        self._puts: dict[bytes, bytes] = {}
        self._ranges: dict[tuple[bytes, bytes], None] = {}
        self._notes: list[bytes] = []

    def __bool__(self) -> bool:
        return self.size > 0

    def add(self, changes: Iterable[Change]) -> bool:
        """Add all of these changes, or return False and add none if they do not fit."""
        steps: list[tuple[bytes, bytes, list[tuple[bytes, bytes]]]] = []
        size, per_key, added = self.size, len(self.root) + OVERHEAD, set[bytes]()
        for change in changes:
            if isinstance(change, Record):
                name, value = self._record(change, added)
                added.add(name)
                steps.append((name, value, []))
                # A put inside a deleted range splits that range, which names the key twice more.
                size += 3 * (per_key + len(name)) + len(value)
            else:
                line, ranges = encode_note(change), deleted_ranges(change)
                steps.append((NOTES, line, ranges))
                size += len(line) + 1 + sum(2 * (per_key + len(end)) for _, end in ranges)
            if size > MAX_BYTES:
                return False
        self.size = size
        for name, value, ranges in steps:
            if name == NOTES:
                self._notes.append(value)
                self._delete(ranges)
            else:
                self._puts[name] = value
        return True

    @property
    def values(self) -> dict[bytes, bytes]:
        """The records that the transaction puts, besides the head."""
        return self._puts | ({NOTES: b"\n".join(self._notes)} if self._notes else {})

    def request(self, old: Head | None, new: Head) -> Json:
        """Return a request that succeeds only while the head is `old`, and else reads the head."""
        root, key = self.root, encode(self.root + HEAD)
        operations = [put(root + name, value) for name, value in self.values.items()]
        operations += (
            {"request_delete_range": {"key": encode(root + start), "range_end": encode(root + end)}}
            for start, end in self._deletions()
        )
        while len(operations) > FAN_OUT:
            operations = [
                {"request_txn": {"success": operations[at : at + FAN_OUT]}}
                for at in range(0, len(operations), FAN_OUT)
            ]
        expected = (
            {"target": "VALUE", "value": encode(old.encode())}
            if old
            else {"target": "VERSION", "version": "0"}
        )
        return {
            "compare": [{"key": key} | expected],
            "success": [*operations, put(root + HEAD, new.encode())],
            "failure": [{"request_range": {"key": key}}],
        }

    def _record(self, record: Record, added: set[bytes]) -> tuple[bytes, bytes]:
        name = name_of(record)
        if isinstance(record, KeyEntry) and len(record.value) > LONG_VALUE:
            old = None if name in self._puts or name in added else self._stored(record.key)
            if old and (old.create_index, old.value) == (record.create_index, record.value):
                return b"l" + name[1:], value_of(replace(record, value=b""))
        return name, value_of(record)

    def _delete(self, ranges: list[tuple[bytes, bytes]]) -> None:
        for start, end in ranges:
            self._ranges[start, end] = None
            if end == start + b"\0":
                self._puts.pop(start, None)
            else:
                self._puts = {k: v for k, v in self._puts.items() if not start <= k < end}

    def _deletions(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield disjoint ranges without the keys that are put again: etcd rejects an overlap."""
        names, start = sorted(self._puts), b""
        for first, end in sorted(self._ranges):
            start = max(start, first)
            for name in names[bisect_left(names, start) : bisect_left(names, end)]:
                if start < name:
                    yield start, name
                start = name + b"\0"
            if start < end:
                yield start, end
                start = end


def put(key: bytes, value: bytes, lease: str = "") -> Json:
    """Return the operation that puts one key."""
    return {
        "request_put": {"key": encode(key), "value": encode(value)}
        | ({"lease": lease} if lease else {})
    }
