"""Advice on what to do after a refused join, for the overview and ``gossip join``.

``gossip members -agreement`` shows the error and the advice too. Except in ``gossip join``, a token
that may not read all nodes gets only the advice.
"""

__all__ = ["IF_LAST", "IF_RETIRED", "join_advice"]

IF_LAST = "If it is the last machine of its pool, remove join.hcl or its retry_join, and restart it"
"""The step for an agent whose seeds do not answer."""
IF_RETIRED = "If a datacenter was retired, remove its servers from retry_join_wan, and reload"
"""The same for WAN seeds."""

_KEY = (
    "give both agents the same gossip key (-encrypt); after a missed rotation, see"
    " docs/reference/security.md"
)
_CLOSED = "check that a member has this gossip port, with the same label and key, and read its log"
_STEPS = {
    "is an HTTP port": "use the gossip port, by default 8301, or 8302 for the WAN",
    "conflicting node ID": "give each agent its own node ID",
    "runs with this node's ID": "give the copy its own name (-node) and node ID",
    "part of wrong datacenter": "give both agents the same -datacenter, or join servers with -wan",
    " WAN pool": "join the LAN port (8301) without -wan, and the WAN port (8302) with it",
    "is not a server": "with -wan, give the WAN port (8302) of a server",
    "could decrypt": _KEY,
    "is not encrypted": _KEY,
    "encryption is not configured": _KEY,
    "does not list this node": "read the log of that member",
    # As in memberlist, a wrong label gets no reply.
    "the peer closed the connection": _CLOSED,
    "the connection was reset": _CLOSED,
    "reset by peer": _CLOSED,
}
"""By a part of the error, because peers and the HTTP API give only text. The first match wins."""


def join_advice(error: str) -> str:
    """Return what to do about the error of a join, if that is known. It names no member."""
    return next((step for part, step in _STEPS.items() if part in error), "")
