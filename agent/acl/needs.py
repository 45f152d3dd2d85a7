"""The permissions that reading and writing the store's entries require.

A write also needs permission for the entries it replaces. Otherwise a token could take over another
service by reusing its ID.
"""

from dataclasses import replace
lazy from collections.abc import Iterator, Sequence

from agent.acl.rights import Need, Rights
from agent.config.rule_language import Policy
from agent.model.entries import (
    CheckEntry,
    Deregistration,
    Entry,
    KeyEntry,
    NodeEntry,
    Registration,
    ServiceEntry,
    SessionEntry,
    folded,
)
from agent.store.catalog import Catalog, Instance
from agent.store.writes import KeyOperation, Operation

__all__ = ["may_read", "to_deregister", "to_register", "to_run", "to_write"]


def may_read(rights: Rights, entry: Entry | Instance | KeyEntry | SessionEntry) -> bool:
    """Whether a list may show an entry to a token."""
    match entry:
        case KeyEntry():
            return rights.reads("key", entry.key)
        case SessionEntry():
            return rights.reads("session", entry.node)
        case Instance():
            return may_read(rights, entry.service)
        case ServiceEntry(service=service) | CheckEntry(service_name=service) if service:
            return rights.reads("node", entry.node) and rights.reads("service", service)
        case _:
            return rights.reads("node", entry.node)


def to_write(entry: Entry) -> Need:
    """Return the permission to change an entry: write on its service, or else on its node."""
    match entry:
        case ServiceEntry(service=service) | CheckEntry(service_name=service) if service:
            return Need("service", Policy.WRITE, service)
        case _:
            return Need("node", Policy.WRITE, entry.node)


def to_register(catalog: Catalog, write: Registration) -> Iterator[Need]:
    """Yield the permissions for a registration. An unchanged node needs none."""
    old = catalog.node_entry(write.node.node)
    services = [write.service] if write.service else []
    if old is None or not (write.keep_node or _is_same(write.node, old)):
        yield from _to_put(catalog, write.node, services)
    entries: list[Entry] = [*services, *write.checks]
    for entry in entries:
        yield from _to_put(catalog, entry, services)


def to_deregister(catalog: Catalog, write: Deregistration, rights: Rights) -> Need:
    """Return the permission for a deregistration. Write on a node covers all its entries."""
    whole = Need("node", Policy.WRITE, write.node)
    entry = _stored(catalog, write)
    return whole if entry is None or rights.grants(whole) else to_write(entry)


def to_run(catalog: Catalog, op: Operation, earlier: Sequence[Operation]) -> Iterator[Need]:
    """Yield the permissions for a transaction operation. Gets are filtered instead."""
    if op.verb in {"get", "get-tree"}:
        return
    if isinstance(op, KeyOperation):
        level = Policy.READ if op.verb in {"check-index", "check-session"} else Policy.WRITE
        yield Need("key", level, op.key, tree=op.verb == "delete-tree")
    elif op.verb in {"set", "cas"}:
        written = [
            one.entry
            for one in earlier
            if not isinstance(one, KeyOperation) and one.verb in {"set", "cas"}
        ]
        yield from _to_put(catalog, op.entry, written)
    else:
        yield to_write(_stored(catalog, Deregistration.of(op.entry)) or op.entry)


def _to_put(catalog: Catalog, entry: Entry, written: Sequence[Entry]) -> Iterator[Need]:
    """Yield the permissions to store an entry. `written` are the request's earlier entries."""
    old = _stored(catalog, Deregistration.of(entry))
    if old is not None:
        yield to_write(old)
    if isinstance(entry, CheckEntry) and entry.service_id:
        yield to_write(_service_of(catalog, entry, written) or entry)
    else:
        yield to_write(entry)
    if isinstance(entry, NodeEntry) and entry.id and entry.id != getattr(old, "id", ""):
        # The node that had this ID until now is renamed, and loses its services.
        yield from (to_write(one) for one in catalog.nodes() if folded(one.id) == folded(entry.id))


def _service_of(
    catalog: Catalog, check: CheckEntry, written: Sequence[Entry]
) -> ServiceEntry | None:
    wanted = (folded(check.node), check.service_id)
    for entry in reversed(written):
        if isinstance(entry, ServiceEntry) and (folded(entry.node), entry.id) == wanted:
            return entry
    return catalog.service(*wanted)


def _stored(catalog: Catalog, target: Deregistration) -> Entry | None:
    if target.service_id:
        return catalog.service(target.node, target.service_id)
    if target.check_id:
        return catalog.check(target.node, target.check_id)
    return catalog.node_entry(target.node)


def _is_same(node: NodeEntry, old: NodeEntry) -> bool:
    if not node.id:  # the store then keeps the old ID and spelling
        node = replace(node, id=old.id, node=old.node)
    return node == replace(old, create_index=0, modify_index=0)
