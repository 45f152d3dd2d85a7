"""The error raised when the agent is overloaded."""

from __future__ import annotations

from gossip.errors import GossipError

__all__ = ["BusyError"]


class BusyError(GossipError):
    """The agent is at capacity. Nothing was done; retry shortly."""
