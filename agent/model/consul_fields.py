"""The fields of Consul's requests and definitions that this agent accepts and does not use.

Each table maps a field to the reason that is logged if the field is set; see `Body.ignore`. A field
without a reason asks for nothing: Consul ignores it too, or it only appears in answers that clients
send back. The tables cover the server and the Go client of Consul 1.8 and later. A field that is
neither read nor listed here is rejected as a typo.
"""

import logging
lazy from collections.abc import Iterable

from agent.logs.lines import Value

__all__ = [
    "CATALOG_CHECK",
    "CATALOG_DEFINITION",
    "CHECK",
    "DEREGISTRATION",
    "INDEXES",
    "NODE",
    "REGISTRATION",
    "SCOPE",
    "SERVICE",
    "WRITE",
    "log_warnings",
]

log = logging.getLogger(__name__)


def _fields(names: str, reason: str = "") -> dict[str, str]:
    return dict.fromkeys(names.split(), reason)


_NO_MESH = "there is no service mesh, so no sidecar, proxy or gateway is set up"
_NOT_STORED = "the catalog does not store it"

INDEXES = _fields("CreateIndex ModifyIndex")
SCOPE = _fields(
    "Namespace Partition EnterpriseMeta PeerName",
    "there are no namespaces, partitions or peers, so the default ones are used",
)
WRITE = SCOPE | _fields("Datacenter Token WriteRequest")
NODE = SCOPE | INDEXES | _fields("Datacenter") | _fields("Locality", _NOT_STORED)
REGISTRATION = WRITE | NODE
DEREGISTRATION = WRITE | _fields("Address")
SERVICE = (
    SCOPE
    | INDEXES
    | _fields("ContentHash Datacenter")
    | _fields("Kind Connect Proxy ProxyDestination LocallyRegisteredAsSidecar", _NO_MESH)
    | _fields("SocketPath Ports Locality", _NOT_STORED)
)
CHECK = (
    SCOPE
    | _fields("ID CheckID ServiceID Interval")  # read only for some checks
    | _fields("H2PING H2PingUseTLS", "HTTP/2 ping checks are not run")
    | _fields("UDP", "UDP checks are not run")
    | _fields("OSService", "checks of system services are not run")
    | _fields("DockerContainerID Shell", "Docker checks are not run")
    | _fields("ProxyHTTP ProxyGRPC", _NO_MESH)
    | _fields("OutputMaxSize", "output is always cut at 4096 bytes")
)
CATALOG_CHECK = (
    SCOPE
    | INDEXES
    | _fields("Node ServiceName ServiceTags")
    | _fields("Interval Timeout ExposedPort", _NOT_STORED)
)
CATALOG_DEFINITION = _fields(
    "TTL ScriptArgs AliasNode AliasService TLSServerName TCPUseTLS DisableRedirects OutputMaxSize"
    " GRPC GRPCUseTLS H2PING H2PingUseTLS UDP OSService DockerContainerID Shell SessionName",
    _NOT_STORED,
)


def log_warnings(warnings: Iterable[str], kind: str, name: str) -> None:
    """Log the warnings about one node, service or check.

    The text before a warning's colon must not come from a client. It becomes the format string, so
    that `agent.logs.lines.RepeatFilter` limits each warning separately.
    """
    for warning in warnings:
        fixed, colon, rest = warning.partition(":")
        text = f"{fixed}%s {kind}=%s"
        log.warning(text, colon + rest, Value(name))
