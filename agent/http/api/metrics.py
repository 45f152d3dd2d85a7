"""``/v1/agent/metrics``: Consul's JSON, or Prometheus's text."""

from functools import partial

from agent.http.access import own_node, reads
from agent.http.api.autopilot import check_servers
from agent.http.endpoint import Call, Methods, Reply, Route
lazy from agent.monitoring.metrics.reporter import Reporter

__all__ = ["routes"]

TEXT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (Route("/v1/agent/metrics", Methods.READ, metrics, reads("agent", own_node)),)


async def metrics(call: Call) -> Reply:
    """Report the metrics as JSON, or with ``?format=prometheus`` in Prometheus's text format."""
    monitor = call.monitor
    if monitor.reporter is None:
        monitor.reporter = Reporter(call.agent, monitor.metrics, partial(check_servers, monitor))
    if call.get("format") == "prometheus":
        text = await monitor.reporter.text(call.rights)
        return Reply(text=text, headers={"Content-Type": TEXT_TYPE})
    return Reply(await monitor.reporter.json(call.rights))
