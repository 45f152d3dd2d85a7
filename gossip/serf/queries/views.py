"""The ``_serf_view`` query, with which members compare their views. Serf has no such query.

    request  MARK, salt (8 bytes), limit (8 bytes)
    answer   MARK, digest (8 bytes), counts of alive, leaving, left, failed members (4 bytes each)

A member answers if its `ticket` is at most the limit. This selects an exact sample of a large pool,
whose names would not fit into a query.

The digest covers only the names of alive members. A new member never learns of those that left
before it joined, so the other records differ in a healthy pool.
"""

from hashlib import blake2b
from struct import Struct

from gossip.events import MemberStatus
lazy from gossip.serf.queries.incoming import Queries
lazy from gossip.serf.state import SerfState
lazy from gossip.wire.serf import Query

__all__ = ["ANSWER", "COUNTED", "MARK", "VIEW_QUERY", "Views", "is_view_payload", "ticket"]

VIEW_QUERY = "_serf_view"
MARK = b"\xc1vw\x01"
"""Tells the flight recorder that a payload is the core's own, and needed for a replay."""
ANSWER = Struct(">4s8s4I")
COUNTED = (MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT, MemberStatus.FAILED)


def is_view_payload(data: bytes) -> bool:
    """Whether a payload is this query's request or answer."""
    return data.startswith(MARK) and len(data) in {len(MARK) + 16, ANSWER.size}


def ticket(salt: bytes, name: str) -> bytes:
    """Return a member's position in the random order that the salt defines."""
    return _hash(salt + name.encode("utf-8", "surrogateescape"))


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=8).digest()


class Views:
    """Summarizes the view of a node for other members."""

    def __init__(self, serf: SerfState, queries: Queries) -> None:
        self._serf = serf
        self._queries = queries
        self._version = 0
        self._digest = b""

    def digest(self) -> bytes:
        """Return the hash of the alive members' names, computed once per change."""
        members = self._serf.members
        if self._version != members.version:
            names = "\0".join(sorted(members.names(MemberStatus.ALIVE)))
            self._digest = _hash(names.encode("utf-8", "surrogateescape"))
            self._version = members.version
        return self._digest

    def answer(self, query: Query, now: float) -> None:
        """Answer the query if this member is in its sample."""
        serf, request = self._serf, query.payload.removeprefix(MARK)
        if ticket(request[:8], serf.config.name) <= request[8:16]:
            counts = (serf.members.counts[status] for status in COUNTED)
            self._queries.answer(query, ANSWER.pack(MARK, self.digest(), *counts), now)
