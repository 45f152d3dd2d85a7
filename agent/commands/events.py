"""``gossip events``: list or follow the agent's user events."""

from __future__ import annotations

import base64
from collections import deque

from agent.commands.support.base import HTTP_FLAGS, Command, columns, no_args, printable
from agent.commands.support.requests import follow, heading
from agent.flags import Flag

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any, TypeAlias

    from agent.commands.support.base import Context
    from agent.commands.support.client import Client

    JsonObject: TypeAlias = dict[str, Any]

__all__ = ["COMMAND"]

PATH = "/v1/event/list"
_SEEN = 1024  # ids remembered when following; an agent holds 256 events


def run(context: Context) -> int:
    """Print the buffered events, and with ``-follow`` also new ones."""
    no_args(context)
    query: dict[str, object] = {}
    if name := context.flags.text("name"):
        query["name"] = name
    with heading("Error listing events"):
        client = context.client()
        if context.flags.on("follow"):
            _follow(context, client, query)
            return 0
        events = client.get(PATH, query).objects()
    if context.json:
        context.print_json(events)
    elif events:
        rows = [["LTime", "ID", "Name", "Payload"], *map(_row, events)]
        context.print(columns(rows))
    return 0


def _follow(context: Context, client: Client, query: dict[str, object]) -> None:
    """Print a line per event until interrupted.

    The index identifies only the newest event, so new events are detected by ID. If the last
    printed event has left the agent's buffer, warn that others may have been missed.
    """
    context.following = True
    seen: deque[str] = deque(maxlen=_SEEN)
    last = ""
    for response, lost in follow(context, client, PATH, query):
        events = response.objects()
        ids = {str(event.get("ID")) for event in events}
        if last and last not in ids:
            last = ""
            seen.clear()  # all buffered events are new, but a Serf event may reuse an ID
            context.note(
                "events may be missing here: the agent no longer holds the last one seen, "
                + ("it was restarted" if lost else "too many came at once")
            )
        known = set(seen)
        for event in events:
            if (last := str(event.get("ID"))) in known:
                continue
            seen.append(last)
            if context.json:
                context.print_json(event)
            else:
                context.print("  ".join(map(printable, _row(event))).rstrip())


def _row(event: JsonObject) -> list[str]:
    return [
        str(event.get("LTime", "")),
        str(event.get("ID", "")),
        str(event.get("Name", "")),
        _payload(event.get("Payload")),
    ]


def _payload(text: object) -> str:
    """Return the payload as text if it is printable, otherwise as base64."""
    if not isinstance(text, str):
        return ""
    try:
        decoded = base64.b64decode(text, validate=True).decode()
    except ValueError:
        return f"base64:{text}"
    return decoded if decoded.isprintable() else f"base64:{text}"


COMMAND = Command(
    "events",
    "[options]",
    "Lists the agent's most recent user events, at most 256, oldest first. A payload that is "
    "not printable text is shown in base64.\n\n"
    "With -follow, new events are printed until interrupted. If the agent restarted or its "
    "buffer overflowed, a line on stderr warns that some may be missing.",
    flags=(
        Flag("name", "Only events of exactly this name.", value="name"),
        Flag("follow", "Keep printing new events.", aliases=("f",)),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip events", "List the recent events."),
        (
            "gossip events -name=deploy -follow -format json",
            "Follow one kind, a JSON object per line.",
        ),
    ),
    run=run,
)
