"""Asks other agents for their evidence about a member, and answers when they ask.

The query has the seconds to look back, then the member's name. The answer has only numbers, so it
always fits into a packet and reveals no third member.
"""

import struct
from typing import NamedTuple
lazy from collections.abc import Sequence

from gossip.events import QueryAnswer
from gossip.swim.evidence import Tcp, Way
lazy from gossip.aio import Cluster
lazy from gossip.events import QueryReceived

__all__ = ["QUERY", "Testimony", "ask", "testify"]

QUERY = "gossip:explain"
TIMEOUT = 3.0
"""Seconds to wait for silent witnesses."""
_QUESTION = struct.Struct("!I")
_ANSWER = struct.Struct("!BIQ")
_TCP = (None, Tcp.UNTRIED, Tcp.UNREACHABLE, Tcp.REFUSED, Tcp.SILENT, Tcp.CLOSED, Tcp.FILTERED)
"""By number in an answer."""


class Testimony(NamedTuple):
    """What one agent's journal says about the period in question.

    Attributes:
        tcp: the result of its last failed probe of the member, or None without one.
        unreached: how many other members it suspected after probing them.
        stalled: the most seconds that it lost to stalls within a minute.
    """

    tcp: Tcp | None
    unreached: int
    stalled: float


async def testify(cluster: Cluster, query: QueryReceived) -> bytes | None:
    """Answer a query from the journal."""
    if len(query.payload) <= _QUESTION.size:
        return None
    seconds = _QUESTION.unpack_from(query.payload)[0]
    name = query.payload[_QUESTION.size :].decode("utf-8", "surrogateescape")
    age_of = cluster.internals.timeline.since_change
    changes = [change for change in cluster.changes() if age_of(change) <= seconds]
    own = [change for change in changes if change.member == name]
    case = cluster.case_of(name)
    probes = [case and case.probe, *(change.probe for change in reversed(own))]
    tcp = next((probe.tcp for probe in probes if probe), None)
    unreached = {change.member for change in changes if change.way is Way.PROBE} - {name}
    stalled = max((change.stalled for change in own), default=0.0)
    return _ANSWER.pack(_TCP.index(tcp), len(unreached), round(stalled * 1000))


async def ask(
    cluster: Cluster, witnesses: Sequence[str], name: str, seconds: float
) -> dict[str, Testimony | None]:
    """Ask about the last `seconds` of a member. A witness without a valid answer maps to None."""
    found: dict[str, Testimony | None] = dict.fromkeys(witnesses)
    if not found:
        return found  # a query without names would go to everybody
    waiting = set(found)
    payload = _QUESTION.pack(round(seconds)) + name.encode("utf-8", "surrogateescape")
    async with cluster.query(QUERY, payload, nodes=list(found), timeout=TIMEOUT) as replies:
        async for reply in replies:
            if isinstance(reply, QueryAnswer) and reply.node in found:
                found[reply.node] = _decode(reply.payload)
                waiting.discard(reply.node)
            if not waiting:
                break
    return found


def _decode(payload: bytes) -> Testimony | None:
    try:
        tcp, unreached, stalled_ms = _ANSWER.unpack(payload)
        return Testimony(_TCP[tcp], unreached, stalled_ms / 1000)
    except struct.error, IndexError:
        return None
