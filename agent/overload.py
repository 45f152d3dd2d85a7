"""Backpressure: the error for an overloaded agent, and the bound on a subscription's queue."""

from gossip.errors import GossipError

__all__ = ["BACKLOG", "OverloadError"]

BACKLOG = 65536
"""Limit on the events waiting in a subscription. Joining a pool produces one event per member."""


class OverloadError(GossipError):
    """The agent is at capacity. Nothing was done; retry shortly."""
