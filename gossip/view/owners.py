"""Chooses the members that own a key, by consistent hashing on many small rings.

docs/reference/library.md defines the hash. All releases must agree, so it can never change.

Each member has one point on each ring, and a key uses one ring. That spreads keys as evenly as a
single ring with `RINGS` points per member. But a lookup has to update only its own ring, so no
call sorts more than one point per member.

So the first lookup on a ring is slower in a large pool. The sort is repeated for each new set of
tags, and when over half of the members seen since the last sort have gone. Each set of tags takes
up to 8 KiB per selected member.

With many keys, the members' shares differ from the mean by about 3%.
"""

from array import array
from bisect import bisect_left, insort
from functools import cache
from hashlib import blake2b
from zlib import crc32
lazy from collections import Counter
lazy from collections.abc import Mapping

from gossip.arguments import checked_tags
from gossip.events import MemberStatus
lazy from gossip.events import Member
lazy from gossip.serf.status.members import MemberRegistry

__all__ = ["Owners"]

RINGS = 1021
"""A prime, so that every bit of a key's checksum helps to choose the ring."""
MASK = 2**64 - 1
MAX_SELECTIONS = 64
"""Sets of tags whose rings are kept. Each takes up to 8 KiB per member."""
MAX_INSERTS = 32
"""With more new points than this, sorting a ring is faster than inserting them."""


def _hash(text: str) -> int:
    digest = blake2b(text.encode("utf-8", "surrogateescape"), digest_size=8).digest()
    return int.from_bytes(digest, "big")


@cache
def _factors(ring: int) -> tuple[int, int]:
    """Return the factor that turns a name's hash into its point, and the one that turns it back."""
    factor = _hash(str(ring)) | 1
    return factor, pow(factor, -1, MASK + 1)


class _Selection:
    """The live members that have certain tags, and their rings.

    A member that goes keeps its points, and lookups skip them. So a ring only grows, and its length
    says which of `_hashes` it lacks.
    """

    def __init__(self, tags: dict[str, str]) -> None:
        self.version = 0
        self._tags = tags.items()
        self._live: dict[int, Member] = {}
        self._hashes: list[int] = []
        self._rings: dict[int, tuple[array[int], int, int]] = {}

    def update(self, members: MemberRegistry) -> None:
        """Read the member list."""
        self.version = members.version
        alive = map(members.view, members.with_status(MemberStatus.ALIVE))
        chosen = {member.name: member for member in alive if self._tags <= member.tags.items()}
        known = {member.name: name_hash for name_hash, member in self._live.items()}
        # Sorted, so that all members choose alike between two names with one hash.
        self._live = {known.get(name) or _hash(name): chosen[name] for name in sorted(chosen)}
        if len(self._hashes) > 2 * len(self._live):  # lookups would skip most points
            self._hashes, self._rings = [], {}
        self._hashes += self._live.keys() - self._hashes

    def walk(self, checksum: int, count: int) -> list[Member]:
        """Return up to `count` members, in the order of their points from a key's point on."""
        number = checksum % RINGS
        if (ring := self._rings.get(number)) is None or len(ring[0]) < len(self._hashes):
            ring = self._complete(number)
        points, factor, inverse = ring
        found: list[Member] = []
        # A negative index passes the end of the ring without a test.
        start = at = bisect_left(points, checksum * factor & MASK)
        at -= len(points)
        while count and at < start:
            if member := self._live.get(points[at] * inverse & MASK):
                found.append(member)
                count -= 1
            at += 1
        return found

    def _complete(self, number: int) -> tuple[array[int], int, int]:
        points, factor, inverse = self._rings.get(number) or (array("Q"), *_factors(number))
        new = [name_hash * factor & MASK for name_hash in self._hashes[len(points) :]]
        if len(new) > MAX_INSERTS:
            points = array("Q", sorted([*points, *new]))
        else:
            for point in new:
                insort(points, point)
        ring = self._rings[number] = points, factor, inverse
        return ring


class Owners:
    """Finds the owners of keys. All its work happens in lookups, none when members change."""

    def __init__(self, members: MemberRegistry, stats: Counter[str]) -> None:
        self._members = members
        self._stats = stats
        self._selections: dict[tuple[tuple[str, str], ...], _Selection] = {}

    def find(self, key: str | bytes, count: int, tags: Mapping[str, str] | None) -> list[Member]:
        """Return the first `count` owners of a key among the live members with these tags."""
        try:
            selection = self._selections[() if tags is None else tuple(tags.items())]
        except KeyError, AttributeError, TypeError:  # new tags, or tags of a wrong type
            selection = None
        selection = selection or self._select(checked_tags("tags", {} if tags is None else tags))
        if selection.version != self._members.version:
            selection.update(self._members)
        if isinstance(key, str):
            return selection.walk(crc32(key.encode("utf-8", "surrogateescape")), count)
        if not isinstance(key, bytes | bytearray | memoryview):
            raise TypeError(f"key is {type(key).__name__}, not str or bytes")
        return selection.walk(crc32(bytes(key)), count)

    def _select(self, tags: dict[str, str]) -> _Selection:
        if len(self._selections) >= MAX_SELECTIONS:
            del self._selections[next(iter(self._selections))]
            self._stats["owner_selections_dropped"] += 1
        selection = self._selections[tuple(tags.items())] = _Selection(tags)
        return selection
