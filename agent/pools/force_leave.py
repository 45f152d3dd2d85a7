"""Marks a member of one pool as left, even if only other members still list it.

Serf and Consul do not tell newcomers about failed members. The leave intent is therefore broadcast for
any name, as in Serf. The other members are asked first, so that a misspelt name can be reported.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from agent.events.look_up import is_listed
from agent.logs.lines import Value
from agent.model.entries import folded
from gossip.errors import GossipError, LimitError
from gossip.events import MemberStatus

if TYPE_CHECKING:
    import logging

    from gossip.aio import Cluster
    from gossip.events import Member

__all__ = ["find_member", "force_leave"]

TIMEOUT = 2.0
"""Seconds to wait for silent members."""


def find_member(cluster: Cluster, name: str) -> Member | None:
    """Return the member with this name, else one whose name differs in case, a failed one first."""
    similar = (one for one in cluster.members() if folded(one.name) == folded(name))
    return cluster.member(name) or min(
        similar, key=lambda one: one.status is not MemberStatus.FAILED, default=None
    )


async def force_leave(cluster: Cluster, name: str, log: logging.Logger, *, prune: bool) -> bool:
    """Mark a failed member as left, or prune it. Return False if no member knows the name.

    Raises:
        GossipError: the broadcast timed out.
    """
    member = find_member(cluster, name)
    name = member.name if member else name
    is_known = member is not None or _is_stored(cluster, name) or await _others_know(cluster, name)
    try:
        status = await cluster.force_leave(name, prune=prune)
    except TimeoutError:
        raise GossipError("timed out broadcasting node removal") from None
    if status in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
        log.warning("force-leave of a running node, which will refute it name=%s", Value(name))
    return is_known


def _is_stored(cluster: Cluster, name: str) -> bool:
    """Whether an unlisted member has left, is awaited, or was removed by an earlier request."""
    internals = cluster.internals
    if internals.departure(name) or internals.was_removed(name):
        return True
    return name in internals.awaited()


async def _others_know(cluster: Cluster, name: str) -> bool:
    try:
        return await is_listed(cluster, name, within=TIMEOUT)
    except LimitError:  # too long for the name of a member
        return False
