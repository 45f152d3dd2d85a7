"""``/v1/agent/notify/test``: try the receivers of notifications."""

from agent.http.access import own_node, writes
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.monitoring.notifications.trial import send_tests

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the route. Consul lacks it."""
    return (
        Route("/v1/agent/notify/test", Methods.UPDATE, try_receivers, writes("agent", own_node)),
    )


async def try_receivers(call: Call) -> Reply:
    """Send a test message to each receiver of this agent, and tell how each fared."""
    return Reply(await send_tests(call.agent.config))
