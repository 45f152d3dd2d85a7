"""Finds the socket of the agent that runs as a service, for a command without an address.

``gossip init -root-only`` and ``-ci`` close the default address to clients without a token. Root
and the agent's user can open the socket instead.
"""

from __future__ import annotations

import os

from agent.commands.support.client import DEFAULT_PORT, ApiError, Client

__all__ = ["service_address"]

PATH = "/var/lib/gossip-agent/http.sock"
TIMEOUT = 5.0
"""Seconds for the service's answer. Without an answer, the default address stays."""


def service_address(*, has_token: bool) -> str:
    """Return the socket's address, or "" for the default address.

    The socket only leads to the agent that the default address leads to, and a token keeps its
    route.
    """
    if has_token or not os.access(PATH, os.W_OK):
        return ""
    address = f"unix://{PATH}"
    try:
        own = Client(address).get("/v1/agent/self", timeout=TIMEOUT).json()
        listeners = own["DebugConfig"]["HTTPAddrs"] or []
    except (ApiError, KeyError, TypeError):  # such as the socket of a killed agent
        return ""
    return address if _has_default_address(listeners) else ""


def _has_default_address(listeners: list[str]) -> bool:
    if listeners == [f"tcp://[::]:{DEFAULT_PORT}"]:  # alone, it takes IPv4 too
        return True
    return any(f"tcp://{ip}:{DEFAULT_PORT}" in listeners for ip in ("127.0.0.1", "0.0.0.0"))  # noqa: S104 - nothing is bound here
