"""Hints about other datacenters, for standard error.

They add to answers that must stay Consul's. A hint whose facts cannot be read is empty, so that
it never changes a command's output or status.
"""

from __future__ import annotations

from contextlib import suppress

from agent.commands.support.client import ApiError
from agent.flags import suggest

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from agent.commands.support.client import Client

__all__ = ["local_history_hint", "no_path_hint", "no_wan_hint"]

TIMEOUT = 3.0
"""Seconds for one request. An overview takes up to 2 s."""
MAX_SERVERS = 3
"""Servers that a hint names."""
_UNREADABLE = (ApiError, KeyError, TypeError, AttributeError)
_NOT_OURS = "has live servers, but they take no requests from ours, as genuine Consul's never do"
_NO_PATH_CAUSES = {
    "lost": "is lost: all its servers have failed in the WAN pool",
    "left": "has no server now: they have left the WAN pool",
    "alive": _NOT_OURS,
    "leaderless": _NOT_OURS,
}
"""By the datacenter's state in the overview."""


def no_wan_hint(client: Client) -> str:
    """At a client, say where the WAN pool can be seen."""
    with suppress(*_UNREADABLE):
        if _is_client(client):
            return f"A client is not in the WAN pool. {_run_on_server(client)}"
    return ""


def local_history_hint(client: Client) -> str:
    """At a client, say that the history lacks the other datacenters, if there are any."""
    with suppress(*_UNREADABLE):
        if _is_client(client) and _read(client, "overview")["Datacenters"]:
            return f"A client records nothing of other datacenters. {_run_on_server(client)}"
    return ""


def no_path_hint(client: Client, name: str) -> str:
    """Say why there is "No path to datacenter": Consul has one text for all causes."""
    with suppress(*_UNREADABLE):
        view = _read(client, "overview")
        states = {one["Name"]: one["State"] for one in view["Datacenters"]}
        known = [view["Datacenter"], *states]
        if cause := _NO_PATH_CAUSES.get(states.get(name, "")):
            return f'Datacenter "{name}" {cause}.'
        if states and name not in known:  # without any, no server may have answered
            return f'The servers list no datacenter "{name}"{suggest(name, known)}'
    return ""


def _read(client: Client, route: str) -> Any:
    return client.get(f"/v1/agent/{route}", timeout=TIMEOUT).json()


def _is_client(client: Client) -> bool:
    return _read(client, "self")["Config"]["Server"] is False


def _run_on_server(client: Client) -> str:
    alive = (one for one in _read(client, "members") if one["Status"] == 1)
    names = sorted(one["Name"] for one in alive if one["Tags"].get("role") == "consul")
    if not names:
        return "Run this on a server; this agent lists no live one."
    return f"Run this on a server: {', '.join(names[:MAX_SERVERS])}"
