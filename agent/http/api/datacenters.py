"""``/v1/catalog/datacenters``.

A client's ``/v1/event/fire?dc=*`` asks a server through this route. So it is loaded at the start,
unlike the rest of ``/v1/catalog``.
"""

from agent.datacenters.targets import FOR_EVENT, targets_of
from agent.http.access import OPEN
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.query import consistency

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    return (
        Route(
            "/v1/catalog/datacenters",
            Methods.READ,
            datacenters,
            OPEN,
            forwards=Forwards.WAN,
            check=_check_mode,
        ),
    )


def _check_mode(call: Call) -> None:
    consistency(call.parameters)


async def datacenters(call: Call) -> Reply:
    """List the datacenters that the servers know: this one, then the nearest first. No leader is needed."""
    if call.hops and call.has(FOR_EVENT):
        return Reply(targets_of(call.agent))
    return Reply(call.agent.datacenters_by_distance())
