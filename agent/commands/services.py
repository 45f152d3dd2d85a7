"""``gossip services``: list, register and deregister the agent's services."""

import json
lazy from typing import Any

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError, columns, printable
from agent.commands.support.client import ApiError, segment
from agent.commands.support.empty_values import NotEmpty, named_agent
from agent.commands.support.reading import host_port, worst_state
from agent.commands.support.requests import heading, known, unknown
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Response
lazy from agent.config.files import DocumentError, read_document

__all__ = ["COMMAND"]

_MAX_FILE = 4 * 1024 * 1024  # bytes; the same limit as for configuration files
_DESCRIBING = ("name", "address", "port", "tag", "meta", "tagged-address")


def run(context: Context) -> int:
    """Run one subcommand."""
    action, *files = context.args or [""]
    if action == "list":
        return _list(context, files)
    if action == "register":
        return _register(context, _given(context, files))
    if action == "deregister":
        return _deregister(context, _named(context, files))
    raise UsageError(["expects list, register or deregister"])


def _register(context: Context, services: list[dict[str, Any]]) -> int:
    client = context.client()
    finished = []
    for service in services:
        name = str(service.get("name") or service["id"])
        with heading(f'Error registering service "{printable(name)}"'):
            client.put("/v1/agent/service/register", body=json.dumps(service).encode())
        finished.append(str(service.get("id") or name))
        if not context.json:
            context.print(f"Registered service: {printable(name)}")
    if context.json:
        context.print_json({"Registered": finished})
    return 0


def _deregister(context: Context, services: list[dict[str, Any]]) -> int:
    """Deregister services, and report unknown IDs, which the agent would accept silently."""
    client = context.client()
    with heading("Error listing services"):
        there = known(client, "/v1/agent/services")
    finished, missing = [], []
    for service in services:
        service_id = str(service.get("id") or service["name"])
        if there is not None and service_id not in there:
            missing.append(service_id)
            continue
        with heading(f'Error deregistering service "{printable(service_id)}"'):
            client.put(f"/v1/agent/service/deregister/{segment(service_id)}")
        finished.append(service_id)
        if not context.json:
            context.print(f"Deregistered service: {printable(service_id)}")
    if context.json and (finished or not missing):
        context.print_json({"Deregistered": finished})
    if missing:
        lines = [unknown("service", one, there or (), "gossip services list") for one in missing]
        raise CommandError("\n".join(lines))
    return 0


def _list(context: Context, more: list[str]) -> int:
    """Show the services of the agent with their state, by ID."""
    if more or any(context.flags.values.get(key) for key in ("id", *_DESCRIBING)):
        raise UsageError(["gossip services list takes no arguments and no service"])
    with heading("Error listing services"):
        client = context.client()
        services = _objects(client.get("/v1/agent/services"))
        checks = {} if context.json else _objects(client.get("/v1/agent/checks"))
    if context.json:
        context.print_json(services)
        return 0
    if not services:
        context.note(
            "this agent has no services; `gossip catalog services` lists those of the datacenter"
        )
        return 0
    of: dict[str, list[dict[str, Any]]] = {}
    for check in checks.values():
        of.setdefault(str(check.get("ServiceID")), []).append(check)
    rows = [["ID", "Name", "Address", "Tags", "Status"]]
    for service_id, service in sorted(services.items()):
        address = host_port(service.get("Address"), service.get("Port"))
        tags = ",".join(map(str, service.get("Tags") or ()))
        state = worst_state(of.get(service_id, ()))
        rows.append([service_id, str(service.get("Service")), address, tags, state])
    context.print(columns(rows))
    return 0


def _objects(response: Response) -> dict[str, dict[str, Any]]:
    """Return the body as a JSON object of objects, or raise `ApiError`."""
    value = response.json() or {}
    if not isinstance(value, dict) or not all(isinstance(one, dict) for one in value.values()):
        raise ApiError(f"the answer of {response.address} is not an object of objects")
    return value


def _given(context: Context, files: list[str]) -> list[dict[str, Any]]:
    """The services to register."""
    flags = context.flags
    described = any(flags.values.get(key) for key in _DESCRIBING)
    if files:
        if described or flags.text("id"):
            raise CommandError("Service registration requires arguments or -id, not both.")
        return _from_files(files)
    if not flags.text("name"):
        raise CommandError("Service registration requires at least one argument or flags.")
    tagged = {tag: _tagged(text) for tag, text in _pairs(context, "tagged-address").items()}
    return [
        {
            "id": flags.text("id"),
            "name": flags.text("name"),
            "address": flags.text("address"),
            "port": flags.values.get("port", 0),
            "tags": flags.list("tag"),
            "meta": _pairs(context, "meta"),
            **({"tagged_addresses": tagged} if tagged else {}),
        }
    ]


def _pairs(context: Context, flag: str) -> dict[str, str]:
    """Parse a repeatable key=value flag."""
    pairs = [pair.partition("=") for pair in context.flags.list(flag)]
    if any(not key or not equals for key, equals, _ in pairs):
        raise UsageError([f"flag -{flag}: expects key=value"])
    return {key: value for key, _, value in pairs}


def _tagged(text: str) -> dict[str, object]:
    """Parse ``address:port``, with IPv6 in brackets."""
    host, _, port = text.rpartition(":")
    if not host or not (port.isascii() and port.isdigit() and len(port) <= 5):
        raise UsageError(["flag -tagged-address: expects key=address:port"])
    return {"address": host.strip("[]"), "port": int(port)}


def _named(context: Context, files: list[str]) -> list[dict[str, Any]]:
    """The services to deregister."""
    service_id = context.flags.text("id")
    if bool(files) == bool(service_id):
        text = "arguments or -id, not both." if files else "at least one argument or -id."
        raise CommandError(f"Service deregistration requires {text}")
    return _from_files(files) if files else [{"id": service_id}]


def _from_files(paths: list[str]) -> list[dict[str, Any]]:
    return [service for path in paths for service in _from_file(path)]


def _from_file(path: str) -> list[dict[str, Any]]:
    """Read the services of a configuration file, and lower-case their keys."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - pathlib costs 3 ms
            data = file.read(_MAX_FILE + 1)
    except OSError as error:
        raise CommandError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > _MAX_FILE:
        raise CommandError(f"{path} exceeds the limit of {_MAX_FILE} bytes")
    try:
        document, _ = read_document(data, "json" if path.lower().endswith(".json") else "")
    except DocumentError as error:
        raise CommandError(f"{path} is {error}") from None
    document = {key.lower(): value for key, value in document.items()}
    if not document or document.keys() - {"service", "services"}:
        raise CommandError(f"{path} has other keys than service and services, or none")
    found = []
    for given in (document.get("service"), document.get("services")):
        found += given if isinstance(given, list) else [] if given is None else [given]
    if not all(isinstance(service, dict) for service in found):
        raise CommandError(f"{path}: a service is not an object")
    services = [{key.lower(): value for key, value in service.items()} for service in found]
    if not all(service.get("name") or service.get("id") for service in services):
        raise CommandError(f"{path}: a service has no name")
    return services


COMMAND = Command(
    "services",
    "list|register|deregister [options] [file...]",
    "Lists, registers or deregisters the agent's services. `gossip catalog services` lists "
    "those of the whole datacenter. Define a service with flags, or in a JSON or HCL file "
    "under the key service or services. Registrations survive restarts.",
    flags=(
        Flag("id", "ID of the service (default: its name).", value="id"),
        Flag("name", "Name of the service to register.", value="name"),
        Flag("address", "Address of the service (default: the node's).", value="address"),
        Flag("port", "Port of the service.", value="port", integer=True),
        Flag("tag", "Tag of the service.", value="tag", many=True),
        Flag("meta", "Metadata of the service.", value="key=value", many=True),
        Flag(
            "tagged-address",
            "Additional named address of the service.",
            value="key=address:port",
            many=True,
        ),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip services list", "List this agent's services with their state."),
        ("gossip services register -name=web -port=80 -tag=v1", "Register an instance of web."),
        ("gossip services register web.json", "Register services and their checks from a file."),
        ("gossip services deregister -id=web", "Remove a service and its checks."),
    ),
    run=run,
    not_empty=(
        NotEmpty(
            "id",
            "It would have replaced the service whose ID is the -name. To use that ID, leave the flag out",
            when=lambda flags: flags.args == ["register"],
        ),
        named_agent(
            "deregistered the service at", when=lambda flags: flags.args[:1] == ["deregister"]
        ),
    ),
    words=("list", "register", "deregister"),
)
