"""Reads all records of a datacenter as of one revision."""

from __future__ import annotations

import struct
from binascii import a2b_base64
from dataclasses import dataclass, field
from typing import NamedTuple

from agent.store.entries import KeyEntry
from agent.store.etcd.client import OUTAGE, Client, DeniedError, EtcdError, Json, encode, span
from agent.store.etcd.records import HEAD, MARKERS, NOTES, Head, Record, decode_records
from agent.store.etcd.transaction import Transaction

__all__ = ["Item", "Snapshot", "head_in", "read_head", "read_snapshot", "replace_head"]

PAGE = 1000
"""Records in one response."""
SMALL_PAGE = 16
"""Records in one response after a larger page took too long."""


class Item(NamedTuple):
    """One key of etcd, named relative to the root. `created` is a revision, 0 for a deletion."""

    name: bytes
    value: bytes
    lease: str
    created: int

    @classmethod
    def of(cls, kv: Json, root: bytes) -> Item:
        """Decode the gateway's form, which omits empty fields."""
        name, value = a2b_base64(kv["key"])[len(root) :], a2b_base64(kv.get("value", ""))
        return cls(name, value, kv.get("lease", ""), int(kv.get("create_revision", 0)))


@dataclass(slots=True)
class Snapshot:
    """Everything under the root. `head` is None if no server has written there yet."""

    revision: int = 0
    head: Head | None = None
    values: dict[bytes, bytes] = field(default_factory=dict)
    markers: list[Item] = field(default_factory=list)

    def records(self) -> list[Record]:
        """Decode the records, parents first. Raises `DeniedError` if one is damaged."""
        try:
            records = decode_records(self.values)
        except (ValueError, LookupError, TypeError, AttributeError, struct.error):
            raise DeniedError("a record is damaged or belongs to another program") from None
        for record in records:
            if isinstance(record, KeyEntry) and self.head:
                record.modify_index = max(record.modify_index, self.head.restored)
        return records


async def read_snapshot(client: Client) -> Snapshot:
    """Read page by page. Raises `EtcdError`."""
    snapshot, request = Snapshot(), span(client.root) | {"limit": PAGE}
    while True:
        try:
            page = await client.call(
                "kv/range", request | {"revision": snapshot.revision}, within=0, slow=True
            )
        except EtcdError as error:
            if not error.uncertain or request["limit"] == SMALL_PAGE:
                raise
            request["limit"] = SMALL_PAGE  # the values may be large
            continue
        snapshot.revision = snapshot.revision or int(page["header"]["revision"])
        for kv in page.get("kvs", ()):
            item = Item.of(kv, client.root)
            if item.name == HEAD:
                snapshot.head = Head.decode(item.value)
            elif item.name.startswith(MARKERS):
                snapshot.markers.append(item)
            elif item.name != NOTES:
                snapshot.values[item.name] = item.value
        if not page.get("more"):
            return snapshot
        request |= {
            "key": encode(client.root + item.name + b"\0"),
            "limit": min(2 * request["limit"], PAGE),
        }


def head_in(response: Json) -> Head | None:
    """Decode the head in the response to a range request, or to a transaction that failed."""
    found = response["responses"][0]["response_range"] if "responses" in response else response
    return Head.decode(a2b_base64(found["kvs"][0].get("value", ""))) if found.get("kvs") else None


async def read_head(client: Client, within: float = OUTAGE) -> Head | None:
    """Read the head from a quorum of the members."""
    return head_in(
        await client.call("kv/range", {"key": encode(client.root + HEAD)}, within=within)
    )


async def replace_head(
    client: Client, old: Head | None, new: Head, transaction: Transaction | None = None
) -> bool:
    """Write a head, optionally with records. Return False if another writer was first."""
    request = (transaction or Transaction(client.root)).request(old, new)
    response = await client.call("kv/txn", request, slow=True)
    return bool(response.get("succeeded")) or head_in(response) == new
