"""Rules for transactions. Each operation sees the effects of those before it."""

from dataclasses import replace
lazy from collections.abc import Sequence

from agent.model.entries import (
    CheckEntry,
    Deregistration,
    Entry,
    KeyEntry,
    NodeEntry,
    Registration,
    ServiceEntry,
    StoreError,
)
from agent.store.rules import keys, sessions
from agent.store.rules.catalog import CatalogRules
from agent.store.writes import (
    CatalogOperation,
    ConflictError,
    KeyOperation,
    Operation,
    Result,
    Txn,
    TxnError,
)
lazy from agent.store.rules.draft import Draft

__all__ = ["apply"]

MAX_RESULT_BYTES = 40 * 1024 * 1024
"""Size of the keys that one transaction may return. Without it, each get-tree could copy the whole store."""
ENTRY_BYTES = 100
"""Counted for each returned key in addition to its name and value."""

_KINDS = {NodeEntry: "node", ServiceEntry: "service", CheckEntry: "check"}


def apply(draft: Draft, txn: Txn) -> list[Result]:
    """Run all operations and return their results.

    Raises:
        TxnError: lists every operation that failed; the caller rolls back.
    """
    results: list[Result] = []
    failures: dict[int, str] = {}
    size = 0
    for position, op in enumerate(txn.operations):
        try:
            found = _run(draft, op)
        except StoreError as error:
            failures[position] = str(error)
            continue
        results += found
        size += sum(
            ENTRY_BYTES + len(e.key) + len(e.value) for e in found if isinstance(e, KeyEntry)
        )
        if size > MAX_RESULT_BYTES:
            failures[position] = f"the results exceed the limit of {MAX_RESULT_BYTES} bytes"
            break
    if failures:
        raise TxnError(failures)
    return results


def _run(draft: Draft, op: Operation) -> Sequence[Result]:
    if isinstance(op, KeyOperation):
        found = keys.apply(draft, op)
        if op.verb in {"get", "get-tree"}:
            return found
        return [replace(entry, value=b"") for entry in found]
    with sessions.following_catalog(draft):
        entry = _run_on_catalog(CatalogRules(draft), op)
    return () if entry is None else (entry,)


def _run_on_catalog(catalog: CatalogRules, op: CatalogOperation) -> Entry | None:
    entry, old = op.entry, _stored(catalog, op.entry)
    match op.verb:
        case "get":
            if isinstance(entry, NodeEntry) and entry.id:
                old = catalog.node_with_id(entry.id)
            if old is None:
                raise ConflictError(f"{_describe(entry)} doesn't exist")
            return old
        case "set" | "cas":
            if op.verb == "cas" and op.index != (old.modify_index if old else 0):
                raise ConflictError(f"failed to set {_describe(entry)}, index is stale")
            catalog.apply(_registration(catalog, entry))
            return _stored(catalog, entry)
        case "delete" | "delete-cas":
            if op.verb == "delete-cas" and (old is None or old.modify_index != op.index):
                raise ConflictError(f"failed to delete {_describe(entry)}, index is stale")
            if old is not None:
                catalog.apply(Deregistration.of(old))
            return None
        case _:
            raise StoreError(f'unknown {_KINDS[type(entry)].title()} verb "{op.verb[:60]}"')


def _stored(catalog: CatalogRules, entry: Entry) -> Entry | None:
    match entry:
        case NodeEntry():
            return catalog.node(entry.node)
        case ServiceEntry():
            return catalog.service(entry.node, entry.id)
        case CheckEntry():
            return catalog.check(entry.node, entry.check_id)


def _registration(catalog: CatalogRules, entry: Entry) -> Registration:
    if isinstance(entry, NodeEntry):
        return Registration(node=entry)
    node = catalog.node(entry.node)
    if node is None:
        raise StoreError("Missing node registration")
    if isinstance(entry, ServiceEntry):
        return Registration(node=node, service=entry, keep_node=True)
    return Registration(node=node, checks=(entry,), keep_node=True)


def _describe(entry: Entry) -> str:
    if isinstance(entry, NodeEntry):
        return f'node "{entry.node}"'
    name = entry.id if isinstance(entry, ServiceEntry) else entry.check_id
    return f'{_KINDS[type(entry)]} "{name}" on node "{entry.node}"'
