"""Reads all records of a datacenter as of one revision."""

import struct
from binascii import a2b_base64
from dataclasses import dataclass, field
from typing import NamedTuple

from agent.model.entries import CheckEntry, KeyEntry, NodeEntry, ServiceEntry, folded
from agent.store.etcd import advice
from agent.store.etcd.client import (
    OUTAGE,
    DeniedError,
    EtcdClient,
    EtcdError,
    Json,
    encode,
    prefix_end,
)
from agent.store.etcd.records import (
    HEAD,
    IDENTITY,
    MARKERS,
    NOTES,
    Head,
    Record,
    decode_records,
    node_prefix,
)
from agent.store.etcd.transaction import Transaction, put

__all__ = ["Item", "Snapshot", "head_in", "read_head", "read_snapshot", "replace_head"]

PAGE = 1000
"""Most records in one response."""
PAGE_BYTES = 4 * 1024 * 1024
"""Intended size of a response. etcd needs ten times as much memory, and can limit only the count."""
SMALL_PAGE = 8
"""Records in a response while their size is unknown."""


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

    root: bytes
    revision: int = 0
    head: Head | None = None
    values: dict[bytes, bytes] = field(default_factory=dict)
    markers: list[Item] = field(default_factory=list)

    @property
    def identity(self) -> str:
        """The value of `IDENTITY`; empty if a release before 0.9.9 began or copied the store."""
        values = (one.value for one in self.markers if one.name == IDENTITY)
        return next(values, b"").decode(errors="replace")

    def records(self) -> list[Record]:
        """Decode the records, parents first. Raises `DeniedError` if one is damaged."""
        try:
            records = decode_records(self.values)
        except ValueError, LookupError, TypeError, AttributeError, struct.error:
            raise DeniedError("a record is damaged or belongs to another program") from None
        for record in records:
            if isinstance(record, KeyEntry) and self.head:
                record.modify_index = max(record.modify_index, self.head.restored)
        return records

    def complete_records(self) -> list[Record]:
        """Like `records`, but also refuse a service or check whose node or service is missing."""
        records = self.records()
        nodes = {folded(one.node) for one in records if isinstance(one, NodeEntry)}
        services = {(folded(one.node), one.id) for one in records if isinstance(one, ServiceEntry)}
        for record in records:
            if not isinstance(record, ServiceEntry | CheckEntry):
                continue
            node = folded(record.node)
            service = record.service_id if isinstance(record, CheckEntry) else ""
            if node not in nodes or (service and (node, service) not in services):
                prefix = self.root.decode() + node_prefix(node)
                raise DeniedError(advice.incomplete(record.node, prefix))
        return records


async def read_snapshot(client: EtcdClient) -> Snapshot:
    """Read page by page. Raises `EtcdError`."""
    snapshot, keys = Snapshot(client.root), client.root + b"k/"
    # The small records of the catalog say nothing about the size of the keys that follow them.
    await _read_range(client, snapshot, client.root, keys)
    await _read_range(client, snapshot, keys, prefix_end(client.root))
    return snapshot


async def _read_range(client: EtcdClient, snapshot: Snapshot, start: bytes, end: bytes) -> None:
    request: Json = {"key": encode(start), "range_end": encode(end), "limit": SMALL_PAGE}
    while True:
        try:
            page = await client.call(
                "kv/range", request | {"revision": snapshot.revision}, within=0, slow=True
            )
        except EtcdError as error:
            if not error.uncertain or request["limit"] <= SMALL_PAGE:
                raise
            request["limit"] = SMALL_PAGE  # the values may be large
            continue
        snapshot.revision = snapshot.revision or int(page["header"]["revision"])
        items = [Item.of(kv, client.root) for kv in page.get("kvs", ())]
        for item in items:
            if item.name == HEAD:
                snapshot.head = Head.decode(item.value)
            elif item.name.startswith(MARKERS):
                snapshot.markers.append(item)
            elif item.name != NOTES:
                snapshot.values[item.name] = item.value
        if not page.get("more"):
            return
        size = sum(len(item.name) + len(item.value) for item in items)
        request |= {
            "key": encode(client.root + items[-1].name + b"\0"),
            "limit": min(2 * len(items), 1 + len(items) * PAGE_BYTES // size, PAGE),
        }


def head_in(response: Json) -> Head | None:
    """Decode the head in the response to a range request, or to a transaction that failed."""
    found = response["responses"][0]["response_range"] if "responses" in response else response
    return Head.decode(a2b_base64(found["kvs"][0].get("value", ""))) if found.get("kvs") else None


async def read_head(client: EtcdClient, within: float = OUTAGE) -> Head | None:
    """Read the head from a quorum of the members."""
    return head_in(
        await client.call("kv/range", {"key": encode(client.root + HEAD)}, within=within)
    )


async def replace_head(
    client: EtcdClient,
    old: Head | None,
    new: Head,
    transaction: Transaction | None = None,
    markers: dict[bytes, bytes] | None = None,
) -> bool:
    """Write a head, optionally with records and markers. Return False if another writer was first."""
    request = (transaction or Transaction(client.root)).request(old, new)
    request["success"] += [
        put(client.root + name, value) for name, value in (markers or {}).items()
    ]
    response = await client.call("kv/txn", request, slow=True)
    return bool(response.get("succeeded")) or head_in(response) == new
