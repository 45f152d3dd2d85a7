"""Request bodies that release 0.1.0 or Consul's clients rely on, and the fields that we ignore."""

from typing import Any, NamedTuple


class Case(NamedTuple):
    """A request, the fields that the log must name, and whether only Consul after 1.8 takes it."""

    path: str
    body: Any
    ignored: str = ""
    later: bool = False


SECRET = "s3cret"
"""A value that must not reach the log."""
SERVICE, CHECK = "agent/service/register", "agent/check/register"
REGISTER, DEREGISTER = "catalog/register", "catalog/deregister"
NODE = {"Node": "ext", "Address": "127.0.0.9"}
WEB = {"Name": "web", "Port": 80}
TTL = {"Name": "ttl", "TTL": "1h"}
TCP = {"Name": "tcp", "TCP": "127.0.0.1:1", "Interval": "1h"}
HTTP = {"Name": "http", "HTTP": "http://127.0.0.1:1/", "Interval": "1h"}
INDEXES = {"CreateIndex": 7, "ModifyIndex": 8}
MESH = {"Kind": "", "Proxy": {"MeshGateway": {}, "Expose": {}}, "Connect": {}}
PROXY = {"DestinationServiceName": "db", "Config": {"key": SECRET}}
COORD = {"Node": "ext", "Segment": "", "Coord": {"Vec": [0] * 8, "Error": 1.5, "Height": 1e-5}}
KV = {"Verb": "set", "Key": "k"}


def _service(**fields: Any) -> dict[str, Any]:
    return NODE | {"Service": {"Service": "web", "Port": 80} | fields}


def _check(**fields: Any) -> dict[str, Any]:
    return NODE | {"Check": {"Name": "c"} | fields}


TAKEN = [
    Case(SERVICE, WEB | MESH | {"Check": None, "Checks": None}),
    Case(SERVICE, WEB | {"Connect": {"Native": False, "SidecarService": None}}),
    Case(SERVICE, WEB | {"Connect": {"SidecarService": {}}}, "Connect"),
    Case(SERVICE, WEB | {"connect": {"sidecar_service": {"token": SECRET}}}, "Connect"),
    Case(SERVICE, WEB | {"CONNECT": {"Native": True}}, "Connect"),
    Case(SERVICE, WEB | {"Proxy": PROXY}, "Proxy"),
    Case(SERVICE, WEB | {"Meta": {"owner": None}}),
    Case(SERVICE, WEB | {"Check": TTL | {"service_id": "web", "ProxyHTTP": ""}}),
    Case(SERVICE, WEB | {"Checks": [TTL | {"OutputMaxSize": 9}]}, "OutputMaxSize"),
    Case(SERVICE, WEB | {"Namespace": "default", "Locality": None}, later=True),
    Case(SERVICE, WEB | {"Namespace": "a", "SocketPath": "/s"}, "Namespace SocketPath", True),
    Case(CHECK, TTL | {"OutputMaxSize": 4096, "GRPC": "", "GRPCUseTLS": False, "Shell": None}),
    Case(CHECK, TTL | {"docker_container_id": SECRET, "Shell": "sh"}, "DockerContainerID Shell"),
    Case(CHECK, HTTP | {"Header": {"Accept": None}}),
    Case(CHECK, HTTP | {"TCP": "127.0.0.1:1"}, "TCP"),
    Case(CHECK, HTTP | {"GRPC": "127.0.0.1:1", "GRPCUseTLS": True}, "GRPC GRPCUseTLS"),
    Case(CHECK, TCP | {"ScriptArgs": ["echo", SECRET]}, "ScriptArgs"),
    Case(CHECK, TCP | {"H2PING": "127.0.0.1:1", "UDP": "127.0.0.1:1"}, "H2PING UDP", True),
    Case(CHECK, {"Name": "alias", "AliasService": "web", "Interval": "0s"}),
    Case(REGISTER, NODE | INDEXES | {"Datacenter": "", "Token": SECRET, "Service": None}),
    Case(REGISTER, NODE | {"PeerName": "", "Locality": {"Zone": "a"}}, "Locality", True),
    Case(REGISTER, _service(**MESH, **INDEXES)),
    Case(REGISTER, _service(Kind="connect-proxy", Proxy=PROXY), "Kind Proxy"),
    Case(REGISTER, _service(Connect={"Native": True}), "Connect"),
    Case(REGISTER, _service(ContentHash="f00", Datacenter="dc1", PeerName=""), later=True),
    Case(REGISTER, _check(Definition={"TTL": "0s", "GRPC": "", "IntervalDuration": 0})),
    Case(REGISTER, _check(Definition={"ScriptArgs": [SECRET]}), "ScriptArgs"),
    Case(REGISTER, _check(Definition={"Mine": SECRET}), "Check.Definition.Mine"),
    Case(REGISTER, _check(ExposedPort=0, Interval="", Timeout="5s"), "Timeout", True),
    Case("coordinate/update", COORD | {"Partition": ""}, later=True),
    Case("session/create", {"Namespace": "a"}, "Namespace"),
    Case("txn", [{"KV": KV | {"Namespace": ""}}]),
    Case("txn", [{"KV": KV | {"Partition": "a"}}], "Partition", True),
    Case("txn", [{"Node": {"Verb": "set", "Node": NODE | {"PeerName": ""}}}], later=True),
    Case(DEREGISTER, NODE | {"Datacenter": "", "ServiceID": "", "CheckID": "", "Token": ""}),
    Case(DEREGISTER, NODE | {"Partition": "a"}, "Partition", True),
]

MISSPELT = [
    Case(SERVICE, WEB | {"Conect": {}}, "Conect"),
    Case(SERVICE, WEB | {"Check": TTL | {"Intervall": ""}}, "Intervall"),
    Case(CHECK, TTL | {"GRCP": ""}, "GRCP"),
    Case(REGISTER, _service(Prot=80), "Prot"),
    Case(DEREGISTER, NODE | {"Service": "web"}, "Service"),
]
"""Requests that are rejected, with the field that the error names."""
