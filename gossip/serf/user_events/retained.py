"""What a push/pull says about retained events. They themselves stay outside the core, as calls do."""

from typing import NamedTuple

__all__ = ["MAX_SUMMARIES", "Summary"]

MAX_SUMMARIES = 64
"""Summaries that wait for the driver. Older ones are dropped."""


class Summary(NamedTuple):
    """A member's pool ID and digest; see `gossip.wire.retained.Comparison`.

    `sender` is empty for Serf and Consul. `is_alone` says that it listed no third member.
    """

    sender: str
    pool: int
    digest: int
    is_alone: bool = False
