"""Waits until a pool has enough live members with certain tags."""

import asyncio
from contextlib import suppress
from functools import lru_cache
lazy from collections.abc import Awaitable, Callable

from gossip.errors import GossipError, MembersTimeoutError
from gossip.events import MemberStatus
from gossip.serf.state import Lifecycle
lazy from gossip.events import Member
lazy from gossip.serf.node import Node
lazy from gossip.view.member_index import MemberIndex

__all__ = ["MemberWaits"]

type _Tags = frozenset[tuple[str, str]]

MAX_COUNTS = 64
"""Sets of tags whose latest count is kept. Waiters beyond them count for themselves."""


class MemberWaits:
    """The waits of one member. Those with equal tags share one count per change.

    Args:
        usable: returns the node, and raises `GossipError` unless the cluster runs.
        changed: returns once the member list has another version, or the cluster closes.
        index: returns the index of the members.
    """

    def __init__(
        self,
        usable: Callable[[], Node],
        changed: Callable[[int], Awaitable[int]],
        index: Callable[[], MemberIndex],
    ) -> None:
        self._usable = usable
        self._changed = changed
        self._index = index
        self._members = usable().members
        self._count_at = lru_cache(MAX_COUNTS)(lambda _version, tags: len(self._matching(tags)))

    async def wait(self, wanted: int, tags: dict[str, str], seconds: float) -> list[Member]:
        """Return the live members with these tags once there are `wanted` of them."""
        key = frozenset(tags.items())
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not self._has_enough(wanted, key):
                    await self._changed(self._members.version)
        if self._has_enough(wanted, key):
            return self._matching(key)
        selection = f" with the tags {tags}" if tags else ""
        raise MembersTimeoutError(
            f"saw {self._count(key)} of {wanted} live members{selection} after {seconds} s"
        )

    def _has_enough(self, wanted: int, tags: _Tags) -> bool:
        """Raise `GossipError` if this member closes or leaves. Its list is then out of date."""
        if self._usable().state.lifecycle is not Lifecycle.ALIVE:
            raise GossipError("this member is leaving the pool, or has left it")
        return self._members.counts[MemberStatus.ALIVE] >= wanted and self._count(tags) >= wanted

    def _count(self, tags: _Tags) -> int:
        if not tags:
            return self._members.counts[MemberStatus.ALIVE]
        return self._count_at(self._members.version, tags)

    def _matching(self, tags: _Tags) -> list[Member]:
        candidates = self._index().candidates((), dict(tags))
        alive = (member for member in candidates if member.status is MemberStatus.ALIVE)
        return [member for member in alive if member.tags.items() >= tags]
