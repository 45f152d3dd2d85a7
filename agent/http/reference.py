"""Generate the documentation's tables of routes and fields from the routes and from OpenAPI."""

from collections import defaultdict
lazy from collections.abc import Iterator

from agent.http.api.routes import ROUTES
from agent.http.endpoint import Forwards
from agent.http.openapi.fields import MEANINGS
from agent.http.openapi.schemas import SCHEMAS
from agent.http.reading import CACHED_PATHS
from agent.http.unsupported import FEATURES
from agent.manual import Generated, escaped, table
lazy from agent.http.endpoint import Route
lazy from agent.http.openapi.schemas import Schema

__all__ = ["OURS", "REFERENCE"]

OURS = frozenset(
    {
        "/ui/",
        "/v1/agent/agreement",
        "/v1/agent/changes",
        "/v1/agent/history",
        "/v1/agent/members/",
        "/v1/agent/members/stream",
        "/v1/agent/notify/test",
        "/v1/agent/overview",
        "/v1/agent/query/",
        "/v1/agent/ready",
        "/v1/agent/record",
        "/v1/agent/stream",
        "/v1/agent/tags",
        "/v1/agent/targets",
        "/v1/event/ack/",
        "/v1/event/consumer/",
        "/v1/event/consumers",
        "/v1/event/feed",
        "/v1/event/receipts/",
        "/v1/event/aside/adopt",
        "/v1/event/aside/discard",
        "/v1/event/retained",
        "/v1/event/retained/",
        "/v1/event/stream",
        "/v1/internal/acl",
        "/v1/internal/check-status",
        "/v1/internal/late/",
        "/v1/internal/history/datacenters",
        "/v1/internal/overview/catalog",
        "/v1/internal/overview/wan",
        "/v1/internal/rollout/plan/",
        "/v1/internal/rollout/step/",
        "/v1/internal/store",
        "/v1/openapi.json",
    }
)
"""The paths that Consul lacks. A test compares this with a genuine agent."""

_RESTS = {
    "/ui/": "<file>",
    "/v1/acl/": "<id>",
    "/v1/agent/check/": "<id>",
    "/v1/agent/force-leave/": "<node>",
    "/v1/agent/health/service/id/": "<id>",
    "/v1/agent/join/": "<address>",
    "/v1/agent/members/": "<node>/…",
    "/v1/agent/service/": "<id>",
    "/v1/agent/token/": "<kind>",
    "/v1/catalog/node": "<node>",
    "/v1/coordinate/node/": "<node>",
    "/v1/health/node/": "<node>",
    "/v1/health/state/": "<state>",
    "/v1/kv/": "<key>",
    "/v1/session/node/": "<node>",
    "/v1/session/": "<id>",
    "/v1/": "<name>",
}
"""What follows a prefix route, by the start of its path. The first match applies."""

_FORWARDED = {
    Forwards.NEVER: "",
    Forwards.DATACENTER: "with `?dc`",
    Forwards.SERVER: "server",
    Forwards.LEADER: "store",
    Forwards.LEADER_IF_ANY: "leader, if any",
    Forwards.ACL: "ACL store",
    Forwards.WAN: "own server",
    Forwards.HANDLER: "all datacenters",
}

_CHECKED_LATER = {
    "/v1/agent/ready": "with `?at-least=`, `?where=`, `?member=` or `?wait=`: node:read per item",
    "/v1/event/fire/": "; node:read on each member that `?where=`, `?member=` or `?member-tag=` "
    "selects",
    "/v1/event/receipts/": "; node:read on each `?member=`",
    "/v1/internal/rollout/plan/": ", and on each selected member",
    "/v1/internal/rollout/step/": "; node:read on each selected member",
}
"""The permissions that a handler checks itself, because they depend on the selected members."""


def _tables() -> Iterator[str]:
    yield "\n"
    paths_by_row: defaultdict[tuple[str, ...], list[str]] = defaultdict(list)
    for route in sorted(ROUTES, key=lambda route: route.path):
        mark = "†" if route.path in OURS else ""
        paths_by_row[_row(route)].append(f"`{route.path}{_rest(route.path)}`{mark}")
    yield table(
        ("path", "methods", "what it does", "token", "takes", "forwarded"),
        ((", ".join(paths), *row) for row, paths in paths_by_row.items()),
    )
    yield "\n### Routes that answer 501\n\n"
    yield table(
        ("feature of Consul", "alternative", "paths"),
        ((one.name, one.alternative, _paths(one.paths.split())) for one in FEATURES),
    )
    yield "\n## Fields of responses\n\n"
    yield "[OpenAPI](#openapi) also has the other objects, and the types of all fields.\n"
    for name in MEANINGS:
        yield from _fields(name)


def _fields(name: str) -> Iterator[str]:
    fields: dict[str, Schema] = SCHEMAS[name]["properties"]
    described = {key: field for key, field in fields.items() if "description" in field}
    yield f"\n### Fields of {name}\n\n"
    for key, field in described.items():
        yield f"* `{key}`: {escaped(field['description'])}{_link(field)}\n"
    if others := [f"`{key}`" for key in fields if key not in described]:
        yield f"* Also {', '.join(others)}.\n"


def _link(field: Schema) -> str:
    """Link to the object that a field contains, alone or in a list, if it has a section."""
    inner = field.get("items") or field.get("anyOf", [field])[0]
    name = inner.get("$ref", "").rpartition("/")[2]
    return f" See [`{name}`](#fields-of-{name.lower()})." if name in MEANINGS else ""


def _row(route: Route) -> tuple[str, ...]:
    if not route.description:
        raise ValueError(f"the handler of {route.path} has no docstring")
    methods = route.methods.allowed(strict=True)
    older = [one for one in route.methods.allowed(strict=False) if one not in {*methods, "HEAD"}]
    takes = {
        "blocking": route.blocks,
        "filter": route.filters,
        "cached": route.path in CACHED_PATHS,
    }
    return (
        ", ".join(methods) + (f" ({', '.join(older)})" if older else ""),
        route.description,
        route.access.text + _CHECKED_LATER.get(route.path, ""),
        ", ".join(name for name, taken in takes.items() if taken),
        _FORWARDED[route.forwards],
    )


def _rest(path: str) -> str:
    if path == "/" or not path.endswith("/"):
        return ""
    return next(rest for start, rest in _RESTS.items() if path.startswith(start))


def _paths(paths: list[str]) -> str:
    """List paths, leaving out each prefix that only adds a slash to another path."""
    return ", ".join(f"`{one}`" for one in paths if not (one[-1] == "/" and one[:-1] in paths))


REFERENCE = Generated("python -m agent.http.reference docs/reference/http-api.md", _tables)

if __name__ == "__main__":
    REFERENCE.main()
