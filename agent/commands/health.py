"""``gossip health``: show a datacenter's checks, or the health of a service's instances."""

lazy from collections.abc import Iterator
lazy from typing import Any

from agent.commands.support.base import Command, CommandError, columns
from agent.commands.support.client import segment
from agent.commands.support.empty_values import NotEmpty
from agent.commands.support.reading import (
    NO_MATCH,
    NODE_FLAGS,
    first_line,
    host_port,
    read_query,
    worst_state,
)
from agent.commands.support.requests import heading, unknown
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context
lazy from agent.commands.support.client import Client

__all__ = ["COMMAND"]

_ORDER = {"critical": 0, "warning": 1, "passing": 2}
_STATES = ("any", *_ORDER)


def run(context: Context) -> int:
    """Print instances or checks. Return 2 if there are none."""
    flags = context.flags
    if len(context.args) > 1:
        raise UsageError(["expects the name of one service, or none"])
    if (state := flags.text("state", "any")) not in _STATES:
        raise UsageError([f'flag -state: "{state}" is not {", ".join(_STATES)}'])
    query = read_query(context)
    with heading("Error reading the health"):
        if context.args:
            if "state" in flags.values:
                raise UsageError(["flag -state: cannot be used with a service; use -passing"])
            rows = _instances(context, context.client(), query)
        elif flags.on("passing") or flags.list("tag"):
            raise UsageError(["flags -passing and -tag need the name of a service"])
        else:
            rows = context.client().get(f"/v1/health/state/{state}", query).objects()
    if context.json:
        context.print_json(rows)
    elif rows:
        context.print(columns(_instance_table(rows) if context.args else _check_table(rows)))
    return 0 if rows else NO_MATCH


def _instances(context: Context, client: Client, query: dict[str, object]) -> list[dict[str, Any]]:
    """Fetch the instances of the named service.

    Raises:
        ApiError: a request failed.
        CommandError: there is no such service.
    """
    (name,) = context.args
    narrowed: dict[str, object] = {"passing": "1"} if context.flags.on("passing") else {}
    if tags := context.flags.list("tag"):
        narrowed["tag"] = tags
    rows = client.get(f"/v1/health/service/{segment(name)}", query | narrowed).objects()
    if not rows:
        datacenter = {key: value for key, value in query.items() if key in {"dc", "stale"}}
        names = client.get("/v1/catalog/services", datacenter).json() or {}
        if name.lower() not in map(str.lower, names):
            raise CommandError(unknown("service", name, names, "gossip catalog services"))
    return rows


def _instance_table(rows: list[dict[str, Any]]) -> Iterator[list[str]]:
    yield ["Node", "ID", "Address", "Status", "Output"]
    for row in rows:
        node, service, checks = row.get("Node") or {}, row.get("Service") or {}, row.get("Checks")
        checks = checks or []
        state = worst_state(checks)
        why: dict[str, Any] = next((one for one in checks if worst_state([one]) == state), {})
        output = (
            "" if state == "passing" else why.get("Notes" if state == "maintenance" else "Output")
        )
        address = host_port(service.get("Address") or node.get("Address"), service.get("Port"))
        yield [str(node.get("Node")), str(service.get("ID")), address, state, first_line(output)]


def _check_table(rows: list[dict[str, Any]]) -> Iterator[list[str]]:
    yield ["Node", "Service", "Check", "Status", "Output"]
    keys = ("Node", "ServiceID", "CheckID", "Status")
    for row in sorted(rows, key=lambda row: _ORDER.get(str(row.get("Status")), 0)):
        yield [*(str(row.get(key) or "") for key in keys), first_line(row.get("Output"))]


COMMAND = Command(
    "health",
    "[options] [service]",
    "Shows all instances of a service in a datacenter, each with the worst state among its own "
    "checks and its node's. Without a service, shows all checks, failing ones first.\n\n"
    "Exits with 2 when nothing matches, so that scripts can wait for a service.",
    flags=(
        Flag("passing", "Only instances whose checks all pass; with a service."),
        Flag("tag", "Only instances with this tag; with a service.", value="tag", many=True),
        Flag("state", "Only checks in this state: critical, warning or passing.", value="state"),
        *NODE_FLAGS,
    ),
    examples=(
        ("gossip health", "All checks."),
        ("gossip health web", "Where web runs, and whether it works."),
        (
            "until gossip health -passing web; do sleep 1; done",
            "Wait until an instance of web passes.",
        ),
    ),
    run=run,
    not_empty=(
        NotEmpty(
            "filter", "Any instance or check would have matched. For that, leave the flag out"
        ),
        NotEmpty(
            "datacenter",
            "This agent's datacenter would have answered. For that, leave the flag out",
        ),
    ),
)
