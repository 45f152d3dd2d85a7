"""``/v1/agent/metrics``: Consul's JSON, or Prometheus's text."""

from __future__ import annotations

from functools import partial

from agent.http.access import own_node, reads
from agent.http.api.autopilot import check_servers
from agent.http.endpoint import Call, Methods, Reply, Route

__all__ = ["routes"]

TEXT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (Route("/v1/agent/metrics", Methods.READ, metrics, reads("agent", own_node)),)


async def metrics(call: Call) -> Reply:
    """Report the metrics as JSON, or with ``?format=prometheus`` in Prometheus's text format."""
    measured = call.monitor.metrics
    if measured.reporter is None:
        from agent.monitoring.metrics.reporter import Reporter  # noqa: PLC0415 - only if scraped

        measured.reporter = Reporter(call.agent, measured, partial(check_servers, call.monitor))
    if call.get("format") == "prometheus":
        text = await measured.reporter.text(call.rights)
        return Reply(text=text, headers={"Content-Type": TEXT_TYPE})
    return Reply(await measured.reporter.json(call.rights))
