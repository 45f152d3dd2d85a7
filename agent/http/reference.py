"""Generate the documentation's table of routes from their declarations and handlers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.http.api.routes import ROUTES
from agent.http.endpoint import Forwards
from agent.http.reading import CACHED_PATHS
from agent.http.unsupported import FEATURES
from agent.manual import Generated, table

if TYPE_CHECKING:
    from collections.abc import Iterator

    from agent.http.endpoint import Route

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
        "/v1/agent/record",
        "/v1/agent/stream",
        "/v1/event/feed",
        "/v1/event/receipts/",
        "/v1/event/aside/adopt",
        "/v1/event/aside/discard",
        "/v1/event/retained",
        "/v1/event/retained/",
        "/v1/event/stream",
        "/v1/internal/acl",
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


def _tables() -> Iterator[str]:
    yield "\n"
    yield table(
        ("path", "methods", "what it does", "ACL", "takes", "forwarded", "origin"),
        map(_row, sorted(ROUTES, key=lambda route: route.path)),
    )
    yield "\n### Routes that answer 501\n\n"
    yield table(
        ("feature of Consul", "alternative", "paths"),
        ((one.name, one.alternative, _paths(one.paths.split())) for one in FEATURES),
    )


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
        f"`{route.path}{_rest(route.path)}`",
        ", ".join(methods) + (f" ({', '.join(older)})" if older else ""),
        route.description,
        route.access.text,
        ", ".join(name for name, taken in takes.items() if taken),
        _FORWARDED[route.forwards],
        "gossip-agent" if route.path in OURS else "Consul",
    )


def _rest(path: str) -> str:
    if path == "/" or not path.endswith("/"):
        return ""
    return next(rest for start, rest in _RESTS.items() if path.startswith(start))


def _paths(paths: list[str]) -> str:
    """List paths, leaving out each prefix that only adds a slash to another path."""
    return ", ".join(f"`{one}`" for one in paths if not (one[-1] == "/" and one[:-1] in paths))


REFERENCE = Generated("python -m agent.http.reference docs/http-api.md", _tables)

if __name__ == "__main__":
    REFERENCE.main()
