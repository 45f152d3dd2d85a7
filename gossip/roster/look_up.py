"""Asks other members whom they list under a name, with the query of Serf's name conflicts."""

lazy from collections.abc import Callable, Sequence

from gossip.errors import WireError
from gossip.events import MemberStatus, QueryAnswer
from gossip.wire.serf import ConflictResponse, decode_serf
lazy from gossip.roster.pool import Pool
lazy from gossip.wire.serf import MemberInfo

__all__ = ["is_listed", "look_up"]

LOOK_UP = "_serf_conflict"
"""The query that Serf, Consul and our agents answer with their record of a name."""


async def is_listed(
    cluster: Pool,
    name: str,
    *,
    by: Sequence[str] = (),
    matches: Callable[[MemberInfo], bool] = lambda _record: True,
    within: float | None = None,
) -> bool:
    """Return whether any member has a matching record of a name; see `look_up`."""
    records = await look_up(cluster, name, by=by, until=matches, within=within)
    return any(record is not None and matches(record) for record in records.values())


async def look_up(
    cluster: Pool,
    name: str,
    *,
    by: Sequence[str],
    until: Callable[[MemberInfo], bool],
    within: float | None,
) -> dict[str, MemberInfo | None]:
    """Return the record of a name at each member that answers, or None if that member has none.

    Args:
        cluster: the pool to ask.
        name: the name to look up.
        by: the members to ask; empty for all.
        until: the first record that it accepts ends the look-up, as does the last member's answer.
        within: seconds to wait for silent members; None for the default of queries.

    Raises:
        LimitError: the name is too long for a query, or too many queries are open.
        GossipError: the cluster is closed.
    """
    waiting = set(by) or {one.name for one in cluster.members() if one.status is MemberStatus.ALIVE}
    payload = name.encode("utf-8", "surrogateescape")
    records: dict[str, MemberInfo | None] = {}
    async with cluster.query(LOOK_UP, payload, nodes=by, timeout=within) as replies:
        async for reply in replies:
            record = _record_in(reply.payload) if isinstance(reply, QueryAnswer) else None
            records[reply.node] = record
            waiting.discard(reply.node)
            if not waiting or (record is not None and until(record)):
                break
    return records


def _record_in(answer: bytes) -> MemberInfo | None:
    try:
        response = decode_serf(answer)
    except WireError:
        return None
    return response.member if isinstance(response, ConflictResponse) else None
