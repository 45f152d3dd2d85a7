"""Helpers for commands that read the catalog: filter flags and check states."""

lazy from collections.abc import Iterable
lazy from typing import Any

from agent.commands.support.base import HTTP_FLAGS, printable
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context

__all__ = [
    "DATACENTER_FLAGS",
    "NODE_FLAGS",
    "NO_MATCH",
    "first_line",
    "host_port",
    "read_query",
    "worst_state",
]

NO_MATCH = 2
"""Exit code when nothing matches."""
_STATES = ("passing", "warning", "critical", "maintenance")
_MAINTENANCE = ("_node_maintenance", "_service_maintenance:")
_MAX_OUTPUT = 100  # characters of a check's output in a table

DATACENTER_FLAGS = (
    Flag(
        "datacenter",
        "Ask about this datacenter (default: the agent's own).",
        value="name",
        aliases=("dc",),
    ),
    Flag("stale", "Let any server answer, not only the leader."),
    *HTTP_FLAGS,
)
NODE_FLAGS = (
    Flag("filter", "Filter expression, such as 'Meta.rack == \"a1\"'.", value="expression"),
    Flag(
        "near",
        "Sort by the round trip from this node; _agent is the node of the agent.",
        value="node",
    ),
    Flag("node-meta", "Only nodes with this metadata.", value="key=value", many=True),
    *DATACENTER_FLAGS,
)


def read_query(context: Context) -> dict[str, object]:
    """Build the query parameters from `NODE_FLAGS`.

    Raises:
        UsageError: a ``-node-meta`` has no value.
    """
    flags = context.flags
    query: dict[str, object] = {
        key: flags.text(flag)
        for key, flag in (("dc", "datacenter"), ("filter", "filter"), ("near", "near"))
        if flags.text(flag)
    }
    if flags.on("stale"):
        query["stale"] = ""
    if pairs := [pair.partition("=") for pair in flags.list("node-meta")]:
        if not all(key and equals for key, equals, _ in pairs):
            raise UsageError(["flag -node-meta: expects key=value"])
        query["node-meta"] = [f"{key}:{value}" for key, _, value in pairs]
    return query


def worst_state(checks: Iterable[dict[str, Any]]) -> str:
    """Return the worst state of the checks. No checks means passing, as in Consul."""
    states = [_state(check) for check in checks]
    return max(states, key=_STATES.index, default="passing")


def _state(check: dict[str, Any]) -> str:
    if str(check.get("CheckID", "")).startswith(_MAINTENANCE):
        return "maintenance"
    status = str(check.get("Status"))
    return status if status in _STATES else "critical"


def first_line(output: object) -> str:
    """Shorten a check's output to fit a table cell."""
    line = next((line for line in str(output or "").splitlines() if line.strip()), "").strip()
    return line if len(line) <= _MAX_OUTPUT else f"{line[:_MAX_OUTPUT]}..."


def host_port(host: object, port: object) -> str:
    """Format an address and port, omitting port 0."""
    text = printable(str(host or ""))
    if not port:
        return text
    return f"[{text}]:{port}" if ":" in text else f"{text}:{port}"
