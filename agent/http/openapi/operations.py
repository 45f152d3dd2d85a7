"""The parameters and responses of each described route.

Methods, descriptions, permissions, blocking, filters and forwarding come from the route table.
"""

from dataclasses import dataclass, field

from agent.http.openapi.schemas import BOOLEAN, COUNT, TEXT, TEXTS, Schema, array, ref

__all__ = ["FLAG", "GROUPS", "JSON", "OPERATIONS", "WAIT", "Operation", "parameter"]

GROUPS = {
    "events": ("/v1/event/",),
    "membership": (
        "/v1/agent/members",
        "/v1/agent/join",
        "/v1/agent/leave",
        "/v1/agent/force-leave",
        "/v1/agent/history",
        "/v1/agent/changes",
        "/v1/agent/tags",
        "/v1/agent/ready",
        "/v1/agent/targets",
    ),
}
"""The beginnings of the described paths. Each such route needs an entry in `OPERATIONS`."""
JSON = "application/json"
FLAG = TEXT | {"enum": ["true", "false"]}
"""A parameter that is off unless it is given. Generated clients pass it as text."""


@dataclass(frozen=True, slots=True)
class Operation:
    """One use of a route.

    Attributes:
        name: the name of the method in a generated client.
        rest: the template of the path after a prefix route.
        content: the schemas of a successful response, by media type.
        headers: the descriptions of its headers, by name.
        partial_failure: the meaning of a 502 that has the same JSON as a success.
        request: the schema of the JSON body that the request must have.
        errors: the statuses that have a meaning of their own here.
        method: selects the route, if several have the path.
        text_body: the meaning of a body in plain text, which the request may have.
        not_found: the meaning of a 404 without a body.
    """

    name: str
    parameters: tuple[Schema, ...] = ()
    content: dict[str, Schema] = field(default_factory=dict)
    rest: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    partial_failure: str = ""
    request: Schema | None = None
    errors: dict[str, str] = field(default_factory=dict)
    method: str = ""
    text_body: str = ""
    not_found: str = ""


def parameter(name: str, schema: Schema, description: str, place: str = "query") -> Schema:
    """Describe an optional parameter."""
    return {"name": name, "in": place, "description": description, "schema": schema}


def _in_path(name: str, description: str) -> Schema:
    return parameter(name, TEXT | {"minLength": 1}, description, "path") | {"required": True}


_DURATION = r"([0-9]+(\.[0-9]+)?(ns|us|ms|s|m|h))+"
WAIT = parameter(
    "wait",
    TEXT | {"pattern": f"^{_DURATION}$"},
    "How long to wait, such as `30s`. Capped at `10m`.",
)
_WAN = parameter("wan", FLAG, "Use the WAN pool.")
_EVENT = _in_path("name", "The event's name.")
_NODE = _in_path("node", "The member's name.")
_CONSUMER = _in_path("consumer", "The consumer's name.")
_NAME = parameter("name", TEXT, "Only events of this name.")
_DETAILED = parameter("detailed", FLAG, "Return entries of the feed.")
_LOCAL = parameter(
    "local",
    FLAG,
    "Only events that select this agent. An agent that does not know this parameter ignores it, and "
    "sends no `X-Consul-Index`.",
)
_EXACT = (
    parameter("member", TEXTS, "Select members by their exact names."),
    parameter("where", TEXTS, "Each `key=value` must equal a member's tag."),
)
_SELECTORS = (
    *_EXACT,
    parameter("member-tag", TEXTS, "Each `key=expression` must match a member's tag."),
    parameter("node", TEXT, "A regular expression for node names."),
    parameter("service", TEXT, "A regular expression for service names."),
    parameter("tag", TEXT, "A regular expression for the tags of that service."),
)
_EXPECT = parameter(
    "expect",
    TEXT | {"minLength": 1},
    "The payload, of up to 512 bytes, that each member must have handled. Check that the response "
    "has `Expect`, because an agent that does not know this parameter ignores it.",
)
_ALLOW_MAINTENANCE = parameter(
    "allow-maintenance", BOOLEAN, "With `expect`: maintenance does not count as a critical check."
)
_FIRE = (
    parameter(
        "id", TEXT | {"format": "uuid"}, "The event's ID. A retry with it runs nothing twice."
    ),
    parameter("request-id", TEXT | {"format": "uuid"}, "Like `id`, but a Serf event ignores it."),
    parameter(
        "receipts",
        TEXT | {"enum": ["true", "false", "handled"]},
        "Wait until each member has received the event, or handled it.",
    ),
    parameter("progress", BOOLEAN, "With `receipts`: send lines of counts, and then the answer."),
    parameter("large", BOOLEAN, "Permit a payload of up to 1 MiB."),
    parameter(
        "retain",
        BOOLEAN,
        "Keep the event for members that come later. On by default only for a return to a "
        "version that was retained earlier.",
    ),
    parameter(
        "unambiguous",
        BOOLEAN,
        "Refuse a pattern that is one member's whole value, and a part of another's. "
        "`receipts`, `retain`, `id` and `large` imply this.",
    ),
    parameter("serf", BOOLEAN, "Fire a plain Serf event."),
    parameter(
        "coalesce", BOOLEAN, "Let a newer Serf event of this name replace this one. Off by default."
    ),
)
_RESUME = (
    parameter("id", TEXT, "Resume after the message with this ID."),
    parameter("Last-Event-ID", TEXT, "Like `id`, and takes precedence.", "header"),
)
_STREAM = {"text/event-stream": TEXT}
_CHANGES = {JSON: array(ref("Change"))}

OPERATIONS: dict[str, list[Operation]] = {
    "/v1/event/fire/": [
        Operation(
            "fireEvent",
            (_EVENT, *_SELECTORS, *_FIRE, WAIT),
            {JSON: ref("FiredEvent"), "application/x-ndjson": TEXT},
            rest="{name}",
            partial_failure="With `?dc=*`: at least one of `Datacenters` has an `Error`. "
            "The key `*` stands for the other datacenters if no server has listed them.",
        )
    ],
    "/v1/event/list": [
        Operation(
            "listEvents", (_NAME, _DETAILED), {JSON: array({"anyOf": [ref("Entry"), ref("Event")]})}
        )
    ],
    "/v1/event/feed": [
        Operation(
            "readEventFeed",
            (
                _NAME,
                parameter("after", TEXT, "A cursor, `oldest` or `now`."),
                parameter("consumer", TEXT, "Instead of both: what waits for this consumer."),
                parameter("limit", COUNT | {"minimum": 1}, "The most entries on a page."),
                parameter("listable", BOOLEAN, "Omit large events, as the list does."),
                WAIT,
            ),
            {JSON: ref("FeedPage")},
        )
    ],
    "/v1/event/consumer/": [
        Operation(
            "createConsumer",
            (_CONSUMER, parameter("name", TEXTS, "Only events of these names.")),
            {JSON: ref("Consumer")},
            rest="{consumer}",
            errors={"409": "The agent has as many consumers and event handlers as it allows."},
            method="PUT",
        ),
        Operation("deleteConsumer", (_CONSUMER,), rest="{consumer}", method="DELETE"),
    ],
    "/v1/event/consumers": [Operation("listConsumers", (), {JSON: array(ref("Consumer"))})],
    "/v1/event/ack/": [
        Operation(
            "acknowledge",
            (
                _CONSUMER,
                parameter("cursor", TEXT, "The cursor of an entry or a page.") | {"required": True},
                parameter("failed", FLAG, "The event at that cursor has failed."),
            ),
            rest="{consumer}",
            errors={"409": "The agent's log does not have the cursor. Read the feed again."},
            text_body="With `failed`: the reason.",
        )
    ],
    "/v1/event/receipts/": [
        Operation(
            "listLastRuns",
            (_EVENT, *_SELECTORS, _EXPECT, _ALLOW_MAINTENANCE),
            {JSON: ref("LastRuns")},
            rest="{name}",
        )
    ],
    "/v1/event/retained": [
        Operation(
            "listRetained",
            (_NAME, parameter("prefix", TEXT, "Only events whose name begins so."), _LOCAL),
            {JSON: ref("RetainedEvents")},
        )
    ],
    "/v1/event/retained/": [
        Operation(
            "readRetained",
            (_EVENT, parameter("raw", FLAG, "Return only the payload.")),
            {JSON: ref("RetainedEvent"), "text/plain": TEXT},
            rest="{name}",
            headers={"X-Gossip-Complete": "`false` if the agent may have missed a change."},
            not_found="No retained event of this name selects this agent.",
            method="GET",
        ),
        Operation(
            "forgetRetained",
            (_EVENT, *_SELECTORS),
            {JSON: ref("RetainedEvent")},
            rest="{name}",
            method="DELETE",
        ),
    ],
    "/v1/event/aside/adopt": [Operation("adoptEvents", (), {JSON: ref("AsideEvents")})],
    "/v1/event/aside/discard": [Operation("discardEvents", (), {JSON: ref("AsideEvents")})],
    "/v1/event/stream": [Operation("streamEvents", (_NAME, _DETAILED, *_RESUME), _STREAM)],
    "/v1/agent/members": [
        Operation(
            "listMembers",
            (
                _WAN,
                *_EXACT,
                parameter("segment", TEXT, "Only members with this `segment` tag, or `_all`."),
                parameter("without-receipts", FLAG, "Only members that give no receipts."),
                parameter("awaited", FLAG, "Also members that have not been seen since a restart."),
            ),
            {JSON: array(ref("Member"))},
        )
    ],
    "/v1/agent/ready": [
        Operation(
            "checkReady",
            (
                parameter(
                    "at-least",
                    COUNT | {"minimum": 1},
                    "How many live members must match. By default one, or each `member`.",
                ),
                *_EXACT,
                _WAN,
                WAIT,
            ),
            {"text/plain": TEXT},
            errors={"503": "The agent has not met another member, or too few members match."},
        )
    ],
    "/v1/agent/targets": [
        Operation(
            "listTargets",
            (
                parameter("port", COUNT | {"minimum": 1, "maximum": 65535}, "The port to scrape.")
                | {"required": True},
                *_EXACT,
                _WAN,
            ),
            {JSON: array(ref("TargetGroup"))},
            errors={"503": "The agent has not met another member, or has just restarted."},
        )
    ],
    "/v1/agent/members/": [
        Operation("listMemberChanges", (_NODE, _WAN), _CHANGES, rest="{node}/history"),
        Operation(
            "explainMember",
            (
                _NODE,
                _WAN,
                parameter("ask", FLAG, "Ask other members for their view."),
                parameter(
                    "wait",
                    TEXT,
                    "How long to wait for the member's checks: 1s by default, 3.5s at most.",
                ),
            ),
            {JSON: ref("Explanation")},
            rest="{node}/explain",
        ),
    ],
    "/v1/agent/members/stream": [Operation("streamMembers", (_WAN, *_RESUME), _STREAM)],
    "/v1/agent/changes": [
        Operation(
            "listChanges",
            (_WAN, parameter("since", COUNT, "Only changes after this index.")),
            _CHANGES,
            headers={"X-Changes-Gap": "`true` if the journal does not reach back to `since`."},
        )
    ],
    "/v1/agent/join/": [
        Operation(
            "join",
            (_in_path("address", "A member's host, or `host:port`."), _WAN),
            rest="{address}",
        )
    ],
    "/v1/agent/tags": [
        Operation("changeTags", (), {JSON: ref("UserTags")}, request=ref("TagChange"))
    ],
    "/v1/agent/leave": [Operation("leave")],
    "/v1/agent/force-leave/": [
        Operation(
            "forceLeave",
            (_NODE, _WAN, parameter("prune", FLAG, "Remove the member from the list.")),
            rest="{node}",
            headers={"X-Node-Found": "`true` if any member knows the name, else `false`."},
        )
    ],
    "/v1/agent/history": [
        Operation(
            "readHistory",
            (
                parameter(
                    "since",
                    TEXT | {"pattern": f"^([0-9]{{1,5}}d|{_DURATION})$"},
                    "How far back, such as `12h` or `7d`.",
                ),
                parameter("member", TEXT, "Only what concerns this member."),
            ),
            {JSON: ref("History")},
        )
    ],
}
"""By the path in the route table."""
