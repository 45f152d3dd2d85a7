"""``gossip event``: fire a user event."""

from __future__ import annotations

from agent.commands.support.base import HTTP_FLAGS, Command, CommandError
from agent.commands.support.client import ApiError, segment
from agent.commands.support.requests import heading
from agent.flags import Flag, UsageError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from agent.commands.support.base import Context
    from agent.flags import ParsedFlags

__all__ = ["COMMAND"]


def run(context: Context) -> int:
    """Fire the event and print its id."""
    flags, args = context.flags, list(context.args)
    name = flags.text("name") or (args.pop(0) if args else "")
    if not name:
        raise UsageError(["Event name must be specified"])
    if len(args) > 1:
        raise UsageError(["too many arguments: after the name there is one payload"])
    query = _query(flags)
    payload = args[0].encode("utf-8", "surrogateescape") if args else b""
    with heading("Error firing event"):
        response = context.client().put(f"/v1/event/fire/{segment(name)}", query, payload)
        event = response.json()
        if not isinstance(event, dict) or not isinstance(event.get("ID"), str):
            raise ApiError(f"the answer of {response.address} is not an event")
    if context.json:
        context.print_json(event)
    else:
        context.print(f"Event ID: {event['ID']}")
    return 0


def _query(flags: ParsedFlags) -> dict[str, object]:
    """Build the query parameters for the event's filters and format."""
    query: dict[str, object] = {}
    for key in ("node", "service", "tag"):
        if pattern := flags.text(key):
            _check_pattern(key, pattern)
            query[key] = pattern
    if "tag" in query and "service" not in query:
        raise CommandError("Cannot provide tag filter without service filter.")
    if flags.on("serf") and query:
        raise CommandError("A Serf event reaches every member: it cannot have filters.")
    for key in ("serf", "coalesce"):
        if key in flags.values:
            query[key] = "true" if flags.on(key) else "false"
    if datacenter := flags.text("datacenter"):
        query["dc"] = datacenter
    return query


def _check_pattern(key: str, pattern: str) -> None:
    from gossip.patterns import PatternError, compile_pattern  # noqa: PLC0415 - most events have no filter

    try:
        compile_pattern(pattern)  # the same engine as in the receiving agents
    except PatternError as error:
        raise CommandError(f"Failed to compile {key} filter regexp: {error}") from None


COMMAND = Command(
    "event",
    "[options] name [payload]",
    "Fires a user event: a name and a small payload that reach every member. `gossip event "
    "-name=<name> [payload]` is equivalent. Name and payload together must stay below about "
    "400 bytes.\n\n"
    "Filters are regular expressions. Each receiver keeps the event only if they match its own "
    "node and services.\n\n"
    "-serf fires a plain Serf event, which runs the matching handlers of Serf agents and "
    "cannot have filters. This is the default on an agent with serf_events set.",
    flags=(
        Flag("name", "Name of the event.", value="name"),
        Flag("node", "Only for nodes whose name matches.", value="regexp"),
        Flag("service", "Only for nodes with a matching service.", value="regexp"),
        Flag(
            "tag",
            "Only for nodes whose matching service has a matching tag; needs -service.",
            value="regexp",
        ),
        Flag("serf", "Fire a plain Serf event; -serf=false fires a Consul event."),
        Flag(
            "coalesce",
            "With -serf, handlers may receive only the last of several consecutive events with "
            "this name (default true).",
        ),
        Flag("datacenter", "Fire in this datacenter.", value="name", aliases=("dc",)),
        Flag("stale", "Accepted for compatibility; firing has no stale form.", hidden=True),
        *HTTP_FLAGS,
    ),
    examples=(
        ("gossip event deploy 1609030", "Fire an event with a payload."),
        ("gossip event -service=web -tag=canary restart", "Address some of the nodes."),
        ("gossip event -serf deploy 1609030", "Run the handlers of Serf agents."),
        ("gossip event -name=level -- -3", "A payload that begins with a dash follows --."),
    ),
    run=run,
)
