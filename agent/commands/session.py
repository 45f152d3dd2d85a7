"""``gossip session``: list, show and destroy sessions."""

lazy from typing import Any

from agent.commands.support.arguments import subcommand
from agent.commands.support.base import Command, CommandError, columns
from agent.commands.support.client import segment
from agent.commands.support.reading import DATACENTER_FLAGS, read_query
from agent.commands.support.requests import heading
from agent.durations import format_duration
from agent.flags import Flag, UsageError
lazy from agent.commands.support.base import Context

__all__ = ["COMMAND"]

_OWN_FLAGS = {"list": ("node",), "info": (), "destroy": ()}
_COLUMNS = ("ID", "Node", "TTL", "LockDelay", "Behavior", "Checks", "Name")


def run(context: Context) -> int:
    """Run one subcommand."""
    action, args = subcommand(context, "session", _OWN_FLAGS)
    if action == "list":
        if args:
            raise UsageError(["list expects no arguments; -node selects a node"])
        _list(context)
        return 0
    if len(args) != 1 or not args[0]:
        raise UsageError([f"{action} expects one session ID"])
    session_id, query = args[0], read_query(context)
    with heading("Error reading the session"):
        client = context.client()
        found = client.get(f"/v1/session/info/{segment(session_id)}", query).objects()
    if not found:
        raise CommandError(f'there is no session "{session_id}"; `gossip session list` lists them')
    if action == "destroy":
        with heading("Error destroying the session"):
            client.put(f"/v1/session/destroy/{segment(session_id)}", query)
        context.print_result(f"Destroyed session: {session_id}", {"Destroyed": session_id})
    elif context.json:
        context.print_json(found[0])
    else:
        context.print(columns(zip(_COLUMNS, _row(found[0]), strict=True)))
    return 0


def _list(context: Context) -> None:
    node = context.flags.text("node")
    path = f"/v1/session/node/{segment(node)}" if node else "/v1/session/list"
    with heading("Error listing sessions"):
        sessions = context.client().get(path, read_query(context)).objects()
    if context.json:
        context.print_json(sessions)
    elif sessions:
        context.print(columns([_COLUMNS, *map(_row, sessions)]))
    else:
        context.note("No sessions found.")


def _row(session: dict[str, Any]) -> list[str]:
    checks = [
        *(session.get("Checks") or ()),
        *(session.get("NodeChecks") or ()),
        *(check["ID"] for check in session.get("ServiceChecks") or ()),
    ]
    shown = session | {
        "Checks": ",".join(dict.fromkeys(checks)),
        "LockDelay": format_duration(session.get("LockDelay", 0) / 1e9),
    }
    return [str(shown.get(name) or "-") for name in _COLUMNS]


COMMAND = Command(
    "session",
    "list|info|destroy [options] [id]",
    "Lists the sessions of a datacenter, shows one, or destroys one. Destroying a session "
    "frees its locks; others can acquire them after the session's lock delay.",
    flags=(Flag("node", "With list, only sessions of this node.", value="name"), *DATACENTER_FLAGS),
    examples=(
        ("gossip session list", "List all sessions."),
        ("gossip session info 10d06856-b1fd-8ca9-1a3c-21aef8bdcb7c", "Show one session."),
        ("gossip session destroy 10d06856-b1fd-8ca9-1a3c-21aef8bdcb7c", "Free a session's locks."),
    ),
    run=run,
    words=tuple(_OWN_FLAGS),
)
