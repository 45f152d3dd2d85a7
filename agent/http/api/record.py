"""``/v1/agent/record``: the flight recorder's file."""

from agent.http.access import MANAGEMENT
from agent.http.endpoint import Call, Methods, Reply, Route
from agent.http.error_responses import HttpError
from gossip.errors import RecordError

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the route. A record shows all members and events and cannot be filtered."""
    return (Route("/v1/agent/record", Methods.READ, record, MANAGEMENT),)


async def record(call: Call) -> Reply:
    """Return a pool's flight record, as ``gossip record save`` stores it."""
    wan, payloads, anonymous = call.has("wan"), call.has("payloads"), call.has("anonymous")
    pool = call.agent.wan if wan else call.agent.lan
    if pool is None:
        raise HttpError(400, "this agent is not in a WAN pool")
    try:
        data = await pool.cluster.record(payloads=payloads, anonymous=anonymous)
    except RecordError as error:
        raise HttpError(400, str(error)) from None
    return Reply(data, {"Content-Type": "application/octet-stream", "Cache-Control": "no-store"})
