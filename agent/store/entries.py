"""What the store holds: nodes, services, checks, keys, sessions and tokens; and registrations.

Entries are values: once made they do not change, so they are handed out as they are. What a reader made
of one (its JSON) may be kept in `memo`, and goes when the entry does.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum
from typing import TYPE_CHECKING, Any, TypeAlias

from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import Mapping

__all__ = [
    "MAX_KEY_BYTES",
    "PREFIX_END",
    "SERF_CHECK",
    "CatalogWrite",
    "CheckEntry",
    "Deregistration",
    "DiskError",
    "Entry",
    "KeyEntry",
    "NameTakenError",
    "NodeEntry",
    "Registration",
    "ServiceEntry",
    "SessionEntry",
    "Status",
    "StoreError",
    "SuspendedError",
    "TokenEntry",
    "are_two_nodes",
    "folded",
    "key_problem",
]

SERF_CHECK = "serfHealth"
"""ID of the check by which gossip tells whether a node is alive."""
MAX_KEY_BYTES = 4096
"""Longest key, in UTF-8."""
PREFIX_END = "\U0010ffff"
"""Sorts after every character that a key may contain."""


class StoreError(GossipError):
    """The catalog cannot do what it is asked to; nothing was changed. The text is Consul's where it has one."""


class DiskError(StoreError):
    """The disk did not take the write; nothing was changed."""


class NameTakenError(StoreError):
    """The name is reserved for another node; nothing was changed."""


class SuspendedError(GossipError):
    """Another server keeps the catalog now. A write that was in progress may have been done in ours alone."""


class Status(StrEnum):
    """What a check says."""

    UNKNOWN = "unknown"
    """It has not run yet; only registered that way, checks of agents start as critical."""
    PASSING = "passing"
    WARNING = "warning"
    CRITICAL = "critical"


def folded(name: str) -> str:
    """The name of a node or a service as it is looked up: they are the same in any case."""
    return name.lower()


def are_two_nodes(node_id: str, other_id: str) -> bool:
    """Tell whether two node IDs belong to different nodes; an empty ID is unknown and matches any."""
    return bool(node_id and other_id) and folded(node_id) != folded(other_id)


@dataclass(slots=True, frozen=True, kw_only=True)
class NodeEntry:
    """One node.

    Attributes:
        node: its name.
        address: IP address, or whatever was registered.
        id: UUID; empty when none is known.
        tagged_addresses: further addresses by purpose, such as ``wan``.
        meta: free text by key.
        create_index: of the write that made it; 0 before it is stored.
        modify_index: of the write that changed it last.
    """

    node: str
    address: str
    id: str = ""
    tagged_addresses: Mapping[str, str] = field(default_factory=dict)
    meta: Mapping[str, str] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0
    memo: dict[str, str] = field(default_factory=dict, init=False, compare=False, repr=False)


@dataclass(slots=True, frozen=True, kw_only=True)
class ServiceEntry:
    """One instance of a service.

    Attributes:
        node: name of its node.
        id: unique on the node.
        service: its name.
        tags: in the order in which they were given.
        port: 0 when it has none.
        address: empty when it is the node's.
        meta: free text by key.
        tagged_addresses: further addresses by purpose, each an address and a port.
        weights: for those who balance load, while it is passing and while it is warning.
        enable_tag_override: others may change the tags, and the agent takes theirs over.
        create_index: see `NodeEntry`.
        modify_index: likewise.
    """

    node: str
    id: str
    service: str
    tags: tuple[str, ...] = ()
    port: int = 0
    address: str = ""
    meta: Mapping[str, str] = field(default_factory=dict)
    tagged_addresses: Mapping[str, tuple[str, int]] = field(default_factory=dict)
    weights: tuple[int, int] = (1, 1)
    enable_tag_override: bool = False
    create_index: int = 0
    modify_index: int = 0
    memo: dict[str, str] = field(default_factory=dict, init=False, compare=False, repr=False)


@dataclass(slots=True, frozen=True, kw_only=True)
class CheckEntry:
    """One check, of a node or of one of its services.

    Attributes:
        node: name of its node.
        check_id: unique on the node.
        name: for people.
        status: what it says.
        notes: for people.
        output: what it printed last.
        service_id: of the service that it is about; empty when it is about the node.
        service_name: of that service; the store fills it in.
        service_tags: likewise.
        type: how it is made, such as ``http``; empty when nobody told.
        definition: how it is made, in the words of the API; the store only keeps it.
        create_index: see `NodeEntry`.
        modify_index: likewise.
    """

    node: str
    check_id: str
    name: str
    status: Status = Status.CRITICAL
    notes: str = ""
    output: str = ""
    service_id: str = ""
    service_name: str = ""
    service_tags: tuple[str, ...] = ()
    type: str = ""
    definition: Mapping[str, Any] = field(default_factory=dict)
    create_index: int = 0
    modify_index: int = 0
    memo: dict[str, str] = field(default_factory=dict, init=False, compare=False, repr=False)


Entry: TypeAlias = NodeEntry | ServiceEntry | CheckEntry
"""An entry of the catalog."""


@dataclass(slots=True)  # not frozen: that would double the cost of making one
class KeyEntry:
    """One key.

    Attributes:
        flags: an unsigned 64-bit number for the client's own use.
        lock_index: how often the key has been locked since it was created.
        session: ID of the session that holds the lock; empty if the key is free.
        memo: its JSON, once a reader has made it.
    """

    key: str
    value: bytes
    flags: int
    lock_index: int
    session: str
    create_index: int
    modify_index: int
    memo: str = field(default="", init=False, compare=False, repr=False)


def key_problem(key: str) -> str | None:
    """Return why a text cannot be a key or a prefix, or None if it can."""
    if not key.isprintable():
        return "Invalid key: it must be printable text in UTF-8"
    if (size := len(key.encode())) > MAX_KEY_BYTES:
        return f"Invalid key: {size} bytes exceed the limit of {MAX_KEY_BYTES}"
    return None


@dataclass(slots=True, frozen=True, kw_only=True)
class SessionEntry:
    """One session.

    Attributes:
        id: a UUID in lower case.
        lock_delay_ns: how long its keys cannot be locked after it ends.
        behavior: ``release`` or ``delete``; what happens to its keys when it ends.
        ttl: a duration, as the client wrote it; empty or zero for none.
        node_checks: IDs of the checks that end it when they turn critical.
        service_checks: more such IDs, which the API lists separately.
    """

    id: str
    node: str
    name: str = ""
    lock_delay_ns: int = 0
    behavior: str = "release"
    ttl: str = ""
    node_checks: tuple[str, ...] = ()
    service_checks: tuple[str, ...] = ()
    create_index: int = 0
    modify_index: int = 0


@dataclass(slots=True, frozen=True, kw_only=True)
class TokenEntry:
    """One ACL token.

    Attributes:
        id: the secret. It is stored as it is, because ``/v1/acl/list`` returns it.
        management: the token may do everything, whatever its rules.
        rules: HCL or JSON, as the client wrote it.
    """

    id: str = field(repr=False)
    name: str = ""
    management: bool = False
    rules: str = ""
    create_index: int = 0
    modify_index: int = 0


@dataclass(slots=True, frozen=True, kw_only=True)
class Registration:
    """A node, and perhaps a service and checks of it, to be there as described, all or nothing.

    Attributes:
        node: replaces what is known of it.
        service: likewise.
        checks: likewise.
        keep_node: an existing node is left as it is. Refused if it has another ID and an agent runs on it.
        keep_details: its tagged addresses and metadata are; who writes does not know these.
        owns_name: the node is the only member of the pool with exactly this name. An agent's node that the
            catalog has under it with another ID is the member's predecessor, and no longer exists.
    """

    node: NodeEntry
    service: ServiceEntry | None = None
    checks: tuple[CheckEntry, ...] = ()
    keep_node: bool = False
    keep_details: bool = False
    owns_name: bool = False


@dataclass(slots=True, frozen=True, kw_only=True)
class Deregistration:
    """A service with its checks, else a check, else a node with everything on it, to be gone.

    Attributes:
        node: name.
        service_id: wins over a check.
        check_id: used when there is no service.
        node_id: nothing is removed if the node has another ID; empty removes whichever node has the name.
    """

    node: str
    service_id: str = ""
    check_id: str = ""
    node_id: str = ""

    @classmethod
    def of(cls, entry: Entry) -> Deregistration:
        """Return the deregistration that removes an entry."""
        return cls(
            node=entry.node,
            service_id=entry.id if isinstance(entry, ServiceEntry) else "",
            check_id=entry.check_id if isinstance(entry, CheckEntry) else "",
        )


CatalogWrite: TypeAlias = Registration | Deregistration
