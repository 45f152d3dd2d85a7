"""Answers questions about all live members without a walk, while the member list stays the same."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.events import MemberStatus
from gossip.swim.addresses.claims import ID_TAG

if TYPE_CHECKING:
    from collections.abc import Collection

    from gossip.api.insight import PoolInsight
    from gossip.events import Member

__all__ = ["LiveMembers"]


class LiveMembers:
    """An index of a pool's live members, with at most one entry for each.

    The first question after a change brings it up to date, so a change itself costs nothing here.
    """

    def __init__(self, pool: PoolInsight) -> None:
        self._pool = pool
        self._version = 0
        self._capable: dict[str, Member] = {}
        self._node_ids: set[str] = set()

    def capable(self) -> Collection[str]:
        """Return the names of those that give receipts, in the order of the member list."""
        self._update()
        return self._capable.keys()

    def has_node_id(self, node_id: str | None) -> bool:
        """Whether one of them has this node ID."""
        self._update()
        return node_id in self._node_ids

    def _update(self) -> None:
        pool = self._pool
        if self._version == pool.members_version:
            return
        self._version = pool.members_version
        alive = [one for one in pool.members() if one.status is MemberStatus.ALIVE]
        self._node_ids = {node_id for one in alive if (node_id := one.tags.get(ID_TAG))}
        # Each change of a member makes a new `Member`, so only those are decoded again.
        before = self._capable
        self._capable = {
            one.name: one
            for one in alive
            if before.get(one.name) is one or pool.gives_receipts(one.name)
        }
