"""The table of all routes. A new API module must be added here."""

from __future__ import annotations

from agent.http.access import OPEN
from agent.http.api import (
    acl,
    agent,
    autopilot,
    catalog,
    changes,
    checks,
    coordinate,
    event,
    event_feed,
    fire,
    health,
    host,
    kv,
    local_health,
    local_service,
    metrics,
    operator,
    overview,
    record,
    serf_query,
    services,
    session,
    status,
    stream,
    tokens,
    txn,
    ui,
)
from agent.http.endpoint import Call, Methods, Reply, Route

__all__ = ["ROUTES"]


async def _root(_call: Call) -> Reply:
    """Answer with the text ``Consul Agent``."""
    return Reply(text="Consul Agent")


ROUTES = (
    Route("/", Methods.READ, _root, OPEN),
    *ui.routes(),
    *agent.routes(),
    *changes.routes(),
    *tokens.routes(),
    *checks.routes(),
    *services.routes(),
    *local_service.routes(),
    *local_health.routes(),
    *host.routes(),
    *metrics.routes(),
    *record.routes(),
    *fire.routes(),
    *event.routes(),
    *event_feed.routes(),
    *stream.routes(),
    *overview.routes(),
    *catalog.routes(),
    *health.routes(),
    *kv.routes(),
    *txn.routes(),
    *session.routes(),
    *acl.routes(),
    *status.routes(),
    *coordinate.routes(),
    *autopilot.routes(),
    *operator.routes(),
    *serf_query.routes(),
)
