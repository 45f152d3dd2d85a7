"""Asks other members whom they list under a name, with the query of Serf's name conflicts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.errors import WireError
from gossip.events import MemberStatus, QueryAnswer
from gossip.wire.serf import ConflictResponse, decode_serf

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from gossip.aio import Cluster
    from gossip.wire.serf import MemberInfo

__all__ = ["is_listed"]

LOOK_UP = "_serf_conflict"
"""The query that Serf, Consul and our agents answer with their record of a name."""


async def is_listed(
    cluster: Cluster,
    name: str,
    *,
    by: Sequence[str] = (),
    matches: Callable[[MemberInfo], bool] = lambda _record: True,
    within: float | None = None,
) -> bool:
    """Return whether any member has a matching record of a name.

    It returns at the first such record, or as soon as all have answered.

    Args:
        cluster: the pool to ask.
        name: the name to look up.
        by: the members to ask; empty for all.
        matches: decides whether a record counts.
        within: seconds to wait for silent members; None for the default of queries.

    Raises:
        LimitError: the name is too long for a query, or too many queries are open.
        GossipError: the cluster is closed.
    """
    waiting = set(by) or {one.name for one in cluster.members() if one.status is MemberStatus.ALIVE}
    payload = name.encode("utf-8", "surrogateescape")
    async with cluster.query(LOOK_UP, payload, nodes=by, timeout=within) as replies:
        async for reply in replies:
            record = _record_in(reply.payload) if isinstance(reply, QueryAnswer) else None
            if record is not None and matches(record):
                return True
            waiting.discard(reply.node)
            if not waiting:
                break
    return False


def _record_in(answer: bytes) -> MemberInfo | None:
    try:
        response = decode_serf(answer)
    except WireError:
        return None
    return response.member if isinstance(response, ConflictResponse) else None
