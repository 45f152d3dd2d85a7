"""``/v1/status``: the leader and its peers, from etcd's markers or else from gossip."""

from typing import Any

from agent.http.access import OPEN
from agent.http.endpoint import Call, Forwards, Methods, Reply, Route
from agent.http.query import blocking

__all__ = ["routes"]


def routes() -> tuple[Route, ...]:
    """Return the routes."""
    read: dict[str, Any] = {"forwards": Forwards.DATACENTER, "check": _check}
    return (
        Route("/v1/status/leader", Methods.READ, leader, OPEN, **read),
        Route("/v1/status/peers", Methods.READ, peers, OPEN, **read),
    )


def _check(call: Call) -> None:
    """Validate the parameters of a blocking query, although neither endpoint blocks."""
    blocking(call.parameters)


async def leader(call: Call) -> Reply:
    """Return the leader's ``ip:port``, or an empty string if no leader is known."""
    return Reply(call.agent.leader())


async def peers(call: Call) -> Reply:
    """Return the ``ip:port`` of each server."""
    return Reply(call.agent.peers())
