"""Parses service and check definitions from requests, configuration files and saved files.

All three use `service_definition` and `check_definition`. Values that are accepted but worth
logging are listed in the definition's `warnings`, and fields without effect in `ignored`.
"""

import ipaddress
import re
from dataclasses import dataclass, field, replace
from urllib.parse import urlsplit
lazy from collections.abc import Iterator, Mapping

from agent.durations import format_duration
from agent.model.consul_fields import CHECK, SERVICE
from agent.model.entries import SERF_CHECK, ServiceEntry, Status
from agent.model.metadata import meta_problem
from gossip.errors import GossipError
lazy from agent.decode import Body
lazy from agent.model.registrant import Registrant

__all__ = [
    "CONSUL_SERVICE",
    "MAINTENANCE",
    "MAX_CHECKS",
    "MAX_RECEIVERS",
    "MAX_SERVICES",
    "MAX_WATCHES",
    "NODE_CHECK",
    "NOT_RUN",
    "SERVICE_CHECK",
    "CheckDefinition",
    "DefinitionError",
    "ServiceDefinition",
    "check_definition",
    "check_service",
    "is_maintenance",
    "service_definition",
    "service_entry",
    "status_of",
    "target_fields",
    "weights_problem",
]

MAX_SERVICES = 4096
MAX_CHECKS = 8192
"""Limits per agent. A running check takes about 4 KiB."""
MAX_WATCHES = 64
"""Limit on watches per agent. Each may have a program running."""
MAX_RECEIVERS = 8
MIN_INTERVAL = 1.0
"""Shorter check intervals are raised to this many seconds."""
MIN_DEREGISTER_AFTER = 60.0
"""A shorter ``DeregisterCriticalServiceAfter`` is raised to this many seconds."""
MAX_WEIGHT = 65535
"""The largest weight that DNS can represent."""
NODE_CHECK = "_node_maintenance"
SERVICE_CHECK = "_service_maintenance:"
MAINTENANCE = "maintenance"
CONSUL_SERVICE = "consul"
"""The service by which gossip registers servers in the catalog."""
_DNS_LABEL = re.compile(r"[a-zA-Z0-9_-]{1,63}")
_HEADER_NAME = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_KINDS = {
    "TTL": "ttl",
    "HTTP": "http",
    "TCP": "tcp",
    "UDP": "udp",
    "GRPC": "grpc",
    "DockerContainerID": "docker",
    "OSService": "os_service",
    "Args": "script",
    "H2PING": "h2ping",
    "AliasService": "alias",
}
"""The keys that select the kind of a check. Of several, Consul uses the first in this order."""
NOT_RUN = {
    "udp": "UDP checks are not supported: use a script or TTL check",
    "docker": "Docker checks are not supported: use a script check that runs docker exec",
    "os_service": "OSService checks are not supported: use a script or TTL check",
    "h2ping": "H2PING checks are not supported: use a TCP, HTTP or gRPC check",
}
"""The kinds that this agent cannot run, with their output. Such a check is always critical.
Rejecting it would reject its service, and Nomad's retries would then delay other services."""
_TARGET_KEYS = {kind: key for key, kind in _KINDS.items() if kind == "grpc" or kind in NOT_RUN}
_PERIODIC = frozenset(_KINDS.values()) - {"ttl", "alias"}
_DURATION_KEYS = ("ttl", "interval", "timeout", "deregister_critical_service_after")
_SECOND_NS = 10**9
_SETTLED = (Status.PASSING, Status.WARNING, Status.CRITICAL)


class DefinitionError(GossipError, ValueError):
    """A definition is invalid. The message matches Consul's where there is one.

    `unknown` has the keys that mean nothing, if one of them may be the misspelt key that is missing.
    """

    unknown: tuple[str, ...] = ()


@dataclass(slots=True, frozen=True, kw_only=True)
class CheckDefinition:
    """The definition of a check. Durations are in seconds, and 0 if unset.

    Script arguments, all parts of an HTTP request, and the token may hold secrets.

    Attributes:
        id: unique on the agent.
        kind: ``ttl``, ``http``, ``tcp``, ``grpc``, ``script``, ``alias``, ``maintenance`` (never
            run), or one of `NOT_RUN`.
        service_id: empty for a node check.
        status: the initial status.
        ttl: how long a client's update stays valid.
        timeout: the limit per run; 0 selects the default for the kind.
        args: the program and arguments of a script check.
        follow_redirects: includes redirects to other hosts, which do not receive the headers.
        skip_verify: accept any server certificate.
        tls_server_name: the name expected in the certificate; defaults to the host.
        tcp: the ``host:port`` of a TCP check.
        tcp_tls: the TCP check also performs a TLS handshake.
        target: the ``host:port[/service]`` of a gRPC check, or the subject of a `NOT_RUN` kind.
        grpc_tls: the gRPC check uses TLS.
        alias_service: the ID of the service that an alias check mirrors; empty for the whole node.
        alias_node: the node that an alias check mirrors; empty for this node.
        deregister_after: deregister the service once it has been critical this long.
        passing_after: consecutive successes required to recover.
        warning_after: consecutive failures before a warning; 0 skips that stage.
        critical_after: consecutive failures before the check is critical.
        alert_only: rollouts and ``gossip receipts`` leave the check out. Consul has no such key.
        token: replaces the agent's token for catalog writes.
        registrant: the client whose rights limit the check; None for a configuration file or a
            trusted local client. No request can set it.
        warnings: messages to log on registration.
        ignored: the same for fields without effect. They are compared, so a reload logs new ones.
        bare_numbers: the keys whose duration is a number that comes to less than a second, each
            with that number. It counts nanoseconds, which the author of a file hardly meant.
    """

    id: str
    name: str
    kind: str
    notes: str = ""
    service_id: str = ""
    status: Status = Status.CRITICAL
    ttl: float = 0.0
    interval: float = 0.0
    timeout: float = 0.0
    args: tuple[str, ...] = field(default=(), repr=False)
    url: str = field(default="", repr=False)
    method: str = "GET"
    headers: Mapping[str, list[str]] = field(default_factory=dict, repr=False)
    body: str = field(default="", repr=False)
    follow_redirects: bool = True
    skip_verify: bool = False
    tls_server_name: str = ""
    tcp: str = ""
    tcp_tls: bool = False
    target: str = field(default="", repr=False)
    grpc_tls: bool = False
    alias_service: str = ""
    alias_node: str = ""
    deregister_after: float = 0.0
    passing_after: int = 0
    warning_after: int = 0
    critical_after: int = 0
    alert_only: bool = False
    token: str = field(default="", repr=False)
    registrant: "Registrant | None" = field(default=None, repr=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)
    ignored: tuple[str, ...] = ()
    bare_numbers: tuple[tuple[str, float], ...] = field(default=(), compare=False)


@dataclass(slots=True, frozen=True, kw_only=True)
class ServiceDefinition:
    """A service and its checks.

    `service` is the catalog entry, with an empty node name. `token`, `warnings` and `ignored` are
    as in `CheckDefinition`.
    """

    service: ServiceEntry
    checks: tuple[CheckDefinition, ...] = ()
    token: str = field(default="", repr=False)
    warnings: tuple[str, ...] = field(default=(), compare=False)
    ignored: tuple[str, ...] = ()


def service_definition(body: Body) -> ServiceDefinition:
    """Parse a service definition. Raise `DecodeError` or `DefinitionError` if it is invalid."""
    if not body.text("Name"):
        raise DefinitionError("Missing service name")
    service = service_entry(body, "", "Name")
    ip = _ip(service.address)
    if ip is not None:
        # As Consul's agents do, for clients that look for an address of one family.
        both = {
            f"{pool}_ipv{ip.version}": (service.address, service.port) for pool in ("lan", "wan")
        }
        tagged = both | dict(service.tagged_addresses)
        service = replace(service, tagged_addresses=dict(sorted(tagged.items())))
    _check_own_service(service, body)
    body.ignore(SERVICE)
    ignored = body.warnings()  # before the checks are opened, which have their own
    single = body.object("Check")
    if single is not None and not single.filled:  # some clients send an empty check
        single.ignore_unknown()
        single = None
    bodies = [*([] if single is None else [single]), *body.objects("Checks")]
    checks = []
    for position, one in enumerate(bodies, 1):
        number = f":{position}" if len(bodies) > 1 else ""
        checks.append(
            _definition(
                one,
                one.text("CheckID") or one.text("ID") or f"service:{service.id}{number}",
                one.text("Name") or f"Service '{service.service}' check",
                service.id,
                bad_status="Status for checks must 'passing', 'warning', 'critical'",
            )
        )
    return ServiceDefinition(
        service=service,
        checks=tuple(checks),
        token=body.text("Token"),
        warnings=(*_unlike_dns(service), *_unlike_url(service.id)),
        ignored=ignored,
    )


def check_definition(body: Body) -> CheckDefinition:
    """Parse a standalone check. Raise `DecodeError` or `DefinitionError` if it is invalid."""
    name = body.text("Name")
    if not name:
        raise DefinitionError("Missing check name")
    check_id = body.text("ID") or body.text("CheckID") or name
    return _definition(body, check_id, name, body.text("ServiceID"), bad_status="Bad check status")


def service_entry(body: Body, node: str, name_key: str) -> ServiceEntry:
    """Parse a service on a node. The ID defaults to the name.

    `name_key` is ``Name`` in the agent API and ``Service`` in the catalog API.
    """
    weights = body.object("Weights")
    return ServiceEntry(
        node=node,
        id=body.text("ID") or body.text(name_key),
        service=body.text(name_key),
        tags=body.texts("Tags"),
        port=body.number("Port"),
        address=body.text("Address"),
        meta=body.mapping("Meta"),
        tagged_addresses={
            name: (tagged.text("Address"), tagged.number("Port"))
            for name, tagged in body.by_name("TaggedAddresses").items()
        },
        weights=(1, 1)
        if weights is None
        else (weights.number("Passing"), weights.number("Warning")),
        enable_tag_override=body.truth("EnableTagOverride"),
    )


def target_fields(check: CheckDefinition) -> dict[str, str]:
    """Return a check's `target` under the key that `check_definition` reads it from."""
    return {_TARGET_KEYS[check.kind]: check.target} if check.target else {}


def status_of(text: str, problem: str) -> Status:
    """Parse passing, warning or critical. Otherwise raise `DefinitionError(problem)`."""
    if text not in _SETTLED:
        raise DefinitionError(problem)
    return Status(text)


def check_service(service: ServiceEntry) -> None:
    """Raise `DefinitionError` with Consul's message for a wildcard address or bad metadata."""
    ip = _ip(service.address.strip("[]"))
    if ip is not None and ip.is_unspecified:
        raise DefinitionError("Invalid service address")
    if problem := meta_problem(service.meta):
        raise DefinitionError(f"Invalid Service Meta: {problem}")


def weights_problem(weights: tuple[int, int]) -> str:
    """Return Consul's error message for invalid weights, or ""."""
    passing, warning = weights
    if passing < 1:
        return "Passing must be greater than 0"
    if warning < 0:
        return "Warning must be greater or equal than 0"
    if max(weights) > MAX_WEIGHT:
        return f"DNS Weight must be between 0 and {MAX_WEIGHT}"
    return ""


def _check_own_service(service: ServiceEntry, body: Body) -> None:
    check_service(service)
    if service.id == CONSUL_SERVICE:
        raise DefinitionError(f'Service ID "{CONSUL_SERVICE}" is reserved for servers')
    if problem := weights_problem(service.weights):
        raise DefinitionError(f"Invalid Weights: {problem}")
    if body.is_set("Kind"):
        raise DefinitionError("Invalid service: Kind is not supported")


def _ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Parse an IP address, or return None."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def _unlike_dns(service: ServiceEntry) -> Iterator[str]:
    if not _DNS_LABEL.fullmatch(service.service):
        yield "the name of the service cannot be part of a DNS name"
    if not all(_DNS_LABEL.fullmatch(label) for tag in service.tags for label in tag.split(".")):
        yield "a tag of the service cannot be part of a DNS name"


def _unlike_url(id_: str) -> Iterator[str]:
    if id_ in {".", ".."}:
        yield "the ID cannot be used in a URL, so no request can update or deregister it"


def _kind(body: Body, parsed: Mapping[str, object]) -> str:
    """Select the kind that Consul would run, or "". `parsed` has the values read so far."""
    keys = [key for key in _KINDS if (parsed[key] if key in parsed else body.is_set(key))]
    if not keys:
        return MAINTENANCE if body.truth("Maintenance") else ""
    first, *others = keys
    kind = _KINDS[first]
    if kind == "ttl" and body.duration("Interval") > 0:
        raise DefinitionError("Invalid check: Interval and TTL cannot both be specified")
    # Consul allows several kinds only if all have an interval. A container alone is no kind.
    if kind == "ttl" and (both := [key for key in others if key != "DockerContainerID"]):
        raise DefinitionError(f"Invalid check: {both[0]} and TTL cannot both be specified")
    if "AliasService" in others:
        raise DefinitionError(f"Invalid check: {first} and AliasService cannot both be specified")
    if kind in NOT_RUN:
        return kind
    unused = [key for key in others if _KINDS[key] not in NOT_RUN]
    if "GRPC" in unused:
        unused.append("GRPCUseTLS")
    if "Args" in unused:
        unused += ["ScriptArgs", "Script"]
    body.ignore(dict.fromkeys(unused, f"only the {first} check is run"))
    return kind


def _definition(
    body: Body, check_id: str, name: str, service_id: str, *, bad_status: str
) -> CheckDefinition:
    if check_id == SERF_CHECK:
        raise DefinitionError(f'CheckID "{SERF_CHECK}" is reserved for gossip')
    body.known("Maintenance", "Status")
    body.ignore(CHECK)
    shell, args, script_args = body.text("Script"), body.texts("Args"), body.texts("ScriptArgs")
    args = args or script_args or (("sh", "-c", shell) if shell else ())
    ttl, url, tcp = max(body.duration("TTL"), 0.0), body.text("HTTP"), body.text("TCP")
    alias_service, alias_node = body.text("AliasService"), body.text("AliasNode")
    alias = alias_service or alias_node
    kind = _kind(body, {"TTL": ttl, "HTTP": url, "TCP": tcp, "Args": args, "AliasService": alias})
    runs = kind in _PERIODIC
    warnings = list(_unlike_url(check_id))
    check = CheckDefinition(
        id=check_id,
        name=name,
        kind=kind,
        notes=body.text("Notes"),
        service_id=service_id,
        ttl=ttl,
        interval=_raised(body, "Interval", MIN_INTERVAL, warnings) if runs else 0.0,
        timeout=max(body.duration("Timeout"), 0.0),
        args=args if kind == "script" else (),
        url=url,
        method=body.text("Method") or "GET",
        headers=body.lists("Header"),
        body=body.text("Body"),
        follow_redirects=not body.truth("DisableRedirects"),
        skip_verify=body.truth("TLSSkipVerify"),
        tls_server_name=body.text("TLSServerName"),
        tcp=tcp if kind == "tcp" else "",
        tcp_tls=body.truth("TCPUseTLS"),
        target=body.text(_TARGET_KEYS[kind]) if kind in _TARGET_KEYS else "",
        grpc_tls=body.truth("GRPCUseTLS"),
        alias_service=alias_service,
        alias_node=alias_node,
        deregister_after=_raised(
            body, "DeregisterCriticalServiceAfter", MIN_DEREGISTER_AFTER, warnings
        ),
        passing_after=body.number("SuccessBeforePassing"),
        warning_after=body.number("FailuresBeforeWarning"),
        critical_after=body.number("FailuresBeforeCritical"),
        alert_only=body.truth("AlertOnly") and kind != MAINTENANCE,
        token=body.text("Token"),
        bare_numbers=tuple(_bare_numbers(body)),
    )
    try:
        _check_kind(check)
    except DefinitionError as error:
        error.unknown = tuple(body.unknown())  # only here have all keys been read
        raise
    status = status_of(body.text("Status") or Status.CRITICAL, bad_status)
    return replace(check, status=status, warnings=tuple(warnings), ignored=body.warnings())


def _bare_numbers(body: Body) -> Iterator[tuple[str, float]]:
    for key in _DURATION_KEYS:
        value = body.value(key, None)
        if type(value) in {int, float} and 0 < value < _SECOND_NS:
            yield key, value


def _raised(body: Body, key: str, least: float, warnings: list[str]) -> float:
    """Read a duration. Raise a positive one to at least `least`, and a negative one to 0."""
    seconds = body.duration(key)
    if 0 < seconds < least:
        warnings.append(f"{key} is raised to {format_duration(least)}")
    return max(seconds, least) if seconds > 0 else 0.0


def _check_kind(check: CheckDefinition) -> None:
    """Reject a check that cannot run. Errors never quote values, which may be secret."""
    match check.kind:
        case "":
            raise DefinitionError("Invalid check: TTL must be > 0 for TTL checks")
        case kind if kind in _PERIODIC and check.interval <= 0:
            raise DefinitionError(
                "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"
            )
        case "http":
            _check_request(check)
        case "tcp":
            _check_address(check.tcp, "TCP is not host:port")
        case "grpc":
            _check_address(check.target.partition("/")[0], "GRPC is not host:port[/service]")
        case "script" if any("\0" in arg for arg in check.args):
            raise DefinitionError("Invalid check: an argument has a NUL character")


def _check_request(check: CheckDefinition) -> None:
    try:
        parts = urlsplit(check.url)
        usable = parts.scheme in {"http", "https"} and bool(parts.hostname) and parts.port != 0
    except ValueError:
        usable = False
    if not usable or not check.url.isprintable():
        raise DefinitionError("Invalid check: HTTP is not an http:// or https:// URL")
    if not _HEADER_NAME.fullmatch(check.method):
        raise DefinitionError("Invalid check: Method is not one of HTTP's")
    for name, values in check.headers.items():
        if not _HEADER_NAME.fullmatch(name) or not all(
            value.isprintable() and value.isascii() for value in values
        ):
            raise DefinitionError("Invalid check: a Header cannot be sent")


def _check_address(address: str, problem: str) -> None:
    host, colon, port = address.rpartition(":")
    numeric = port.isascii() and port.isdigit() and len(port) <= 5 and 0 < int(port) <= 65535
    if not colon or not numeric or not address.isprintable() or (":" in host and host[:1] != "["):
        raise DefinitionError(f"Invalid check: {problem}")


def is_maintenance(check_id: str) -> bool:
    """Whether a check stands for the maintenance mode of a node or service."""
    return check_id == NODE_CHECK or check_id.startswith(SERVICE_CHECK)
