"""The nodes, service instances and members that names stand for, in one form."""

import json
from dataclasses import dataclass, field
from typing import Any
lazy from collections.abc import Collection, Hashable, Mapping

from agent.model.entries import Status
from gossip.errors import ConfigError
from gossip.wire.address import parse_ip

__all__ = ["Host", "instances_in", "node_in"]


@dataclass(slots=True)
class Host:
    """One place to connect to.

    Attributes:
        address: an IP address or a host name.
        ip: the packed IP address; empty for a host name.
        other_ip: a service's packed address of the other IP family, if it has one.
        node_address: that of an instance's node.
        is_own_address: the address is the service's, not the node's.
        tags: of the service, in lower case.
        status: the worst of its checks.
        gossips: the node is a member, so gossip knows whether it is alive.
        memo: the records that have been built from it.
    """

    node: str
    address: str
    port: int = 0
    weight: int = 1
    meta: Mapping[str, str] = field(default_factory=dict)
    is_own_address: bool = False
    tags: Collection[str] = ()
    status: Status = Status.PASSING
    gossips: bool = False
    node_address: str = ""
    other_ip: bytes = b""
    ip: bytes = field(init=False)
    memo: dict[Hashable, Any] = field(init=False, default_factory=dict)

    def __post_init__(self) -> None:
        self.ip = _packed(self.address)


def node_in(body: bytes) -> Host | None:
    """Read an answer of ``/v1/catalog/node``."""
    node = (json.loads(body) or {}).get("Node")
    return Host(node["Node"], node["Address"], meta=node["Meta"] or {}) if node else None


def instances_in(body: bytes, own_names: Collection[str]) -> list[Host]:
    """Read an answer of ``/v1/health/service``. An address in `own_names` stands for the node's."""
    return [
        _instance(one["Node"], one["Service"], one["Checks"], own_names) for one in json.loads(body)
    ]


def _instance(node: Any, service: Any, checks: Any, own_names: Collection[str]) -> Host:
    statuses = {check["Status"] for check in checks}
    status = next((s for s in (Status.CRITICAL, Status.WARNING) if s in statuses), Status.PASSING)
    address = "" if service["Address"].lower().rstrip(".") in own_names else service["Address"]
    host = Host(
        node["Node"],
        address or node["Address"],
        service["Port"],
        service["Weights"]["Warning" if status is Status.WARNING else "Passing"],
        node["Meta"] or {},
        is_own_address=bool(address),
        tags=[tag.lower() for tag in service["Tags"] or ()],
        status=status,
        gossips=any(check["CheckID"] == "serfHealth" for check in checks),
        node_address=node["Address"],
    )
    if host.ip and (tagged := service.get("TaggedAddresses")):
        key, size = ("lan_ipv6", 16) if len(host.ip) == 4 else ("lan_ipv4", 4)
        other = _packed(tagged[key]["Address"]) if key in tagged else b""
        host.other_ip = other if len(other) == size else b""
    return host


def _packed(address: str) -> bytes:
    try:
        return parse_ip(address)
    except ConfigError:
        return b""
