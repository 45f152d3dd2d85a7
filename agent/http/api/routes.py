"""The table of all routes. A new API module must be added here.

A module is imported at the first request for one of its paths, so an agent pays only for the parts
of the API that it serves.
"""

from __future__ import annotations

from functools import cache, partial
from importlib import import_module
from typing import TYPE_CHECKING

from agent.http.access import OPEN
from agent.http.api import agent, event, fire
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.routing import Router

if TYPE_CHECKING:
    from collections.abc import Iterator

__all__ = ["MODULES", "ROUTES", "new_router"]

MODULES: dict[str, tuple[str, ...]] = {
    "ui": ("/ui",),
    "changes": ("/v1/agent/changes", "/v1/agent/members/"),
    "history": ("/v1/agent/history",),
    "tokens": ("/v1/agent/token",),
    "checks": ("/v1/agent/check", "/v1/agent/maintenance"),
    "services": ("/v1/agent/service",),
    "local_service": ("/v1/agent/service",),
    "local_health": ("/v1/agent/health",),
    "host": ("/v1/agent/host",),
    "metrics": ("/v1/agent/metrics",),
    "notify": ("/v1/agent/notify",),
    "record": ("/v1/agent/record",),
    "event_feed": ("/v1/event/feed",),
    "last_runs": ("/v1/event/receipts",),
    "rollout": ("/v1/internal/rollout",),
    "stream": ("/v1/agent/stream", "/v1/agent/members/stream", "/v1/event/stream"),
    "overview": ("/v1/agent/overview", "/v1/agent/agreement", "/v1/internal/overview"),
    "catalog": ("/v1/catalog",),
    "health": ("/v1/health",),
    "kv": ("/v1/kv",),
    "txn": ("/v1/txn",),
    "session": ("/v1/session",),
    "acl": ("/v1/acl", "/v1/internal/acl"),
    "status": ("/v1/status",),
    "coordinate": ("/v1/coordinate",),
    "autopilot": ("/v1/operator/autopilot", "/v1/operator/raft", "/v1/internal/store"),
    "operator": ("/v1/operator/keyring",),
    "serf_query": ("/v1/agent/query",),
}
"""The modules that are imported at first use, each with the beginnings of its paths."""


async def _root(_call: Call) -> Reply:
    """Answer with the text ``Consul Agent``."""
    return Reply(text="Consul Agent")


_AT_START = (
    Route("/", Methods.READ, _root, OPEN),
    *agent.routes(),
    *fire.routes(),
    *event.routes(),
)
"""These work even after the package was replaced, so the agent can still be told to leave."""


@cache
def _routes_of(module: str) -> tuple[Route, ...]:
    return tuple(import_module(f"agent.http.api.{module}").routes())


def new_router() -> Router:
    """Return a router for all routes that imports their modules on demand."""
    return Router(_AT_START, later={partial(_routes_of, name): at for name, at in MODULES.items()})


class _AllRoutes:
    """Every route. Iterating imports all modules."""

    def __iter__(self) -> Iterator[Route]:
        yield from _AT_START
        for module in MODULES:
            yield from _routes_of(module)


ROUTES = _AllRoutes()
