"""Counts the live members that meet a condition, for many waiting requests at once.

A pass over the pool for each request and each change would stop the loop. So a request starts
with the count of an equal request, or else with the members that have one of its names or tags.
After a change, the first request to wake finds the members that differ, and the others only look at
those.

The differences form a linked list. Each `Headcount` holds the last link that it has applied, so a
link is freed once all have passed it.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from gossip.events import MemberStatus

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Hashable, Iterable, Mapping

    from gossip.aio import Cluster
    from gossip.events import Member

__all__ = ["Headcount", "LiveMembers"]

MAX_KEYS = 16
"""Tags by whose values the members are grouped at one time. Clients choose the keys."""
MAX_COUNTS = 256
"""Conditions whose count is kept until the next change. Clients choose those too."""


@dataclass(slots=True)
class _Difference:
    """How the live members changed. A member with new tags is both removed and added."""

    removed: list[Member] = field(default_factory=list)
    added: list[Member] = field(default_factory=list)
    following: _Difference | None = None


class LiveMembers:
    """The live members of a pool, and their latest difference, as of the last `refresh`."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._version = -1
        self._by_tag: dict[str, dict[str | None, list[Member]]] = {}
        self._counts: dict[Hashable, int] = {}
        self.by_name: dict[str, Member] = {}
        self.latest = _Difference()

    def refresh(self) -> None:
        """Catch up with the pool. This costs nothing if it has not changed."""
        if self._version == self._cluster.members_version:
            return
        self._version = self._cluster.members_version
        old = self.by_name
        new = {one.name: one for one in self._cluster.members() if one.status is MemberStatus.ALIVE}
        # Every change of a member makes a new `Member`.
        difference = _Difference(
            removed=[one for name, one in old.items() if new.get(name) is not one],
            added=[one for name, one in new.items() if old.get(name) is not one],
        )
        self.latest.following = difference
        self.latest = difference
        self.by_name = new
        self._by_tag.clear()
        self._counts.clear()

    def shared_count(self, key: Hashable, count: Callable[[], int]) -> int:
        """Return `count()`, which is called only once for each key until the next change."""
        if key not in self._counts:
            if len(self._counts) >= MAX_COUNTS:
                self._counts.clear()
            self._counts[key] = count()
        return self._counts[key]

    def candidates(self, names: Collection[str], tags: Mapping[str, str]) -> Iterable[Member]:
        """Return live members that include all those with one of the names, and with the tags."""
        if names:
            return [self.by_name[name] for name in names if name in self.by_name]
        if not tags:
            return self.by_name.values()
        key = min(tags)
        if key not in self._by_tag:
            if len(self._by_tag) >= MAX_KEYS:
                self._by_tag.clear()
            groups = self._by_tag[key] = {}
            for member in self.by_name.values():
                groups.setdefault(member.tags.get(key), []).append(member)
        return self._by_tag[key].get(tags[key], ())


class Headcount:
    """The number of live members for which `counts` is true.

    `counts` must depend on the member alone. It must be false for a member that lacks one of `tags`,
    or whose name is not among `names`, if there are any. Headcounts with one `key` must count alike.
    """

    def __init__(
        self,
        live: LiveMembers,
        counts: Callable[[Member], bool],
        names: Collection[str],
        tags: Mapping[str, str],
        *,
        key: Hashable,
    ) -> None:
        live.refresh()
        self._live = live
        self._counts = counts
        self._applied = live.latest
        self._number = live.shared_count(
            key, lambda: sum(map(counts, live.candidates(names, tags)))
        )

    def current(self) -> int:
        """Return the number as of now."""
        self._live.refresh()
        while (difference := self._applied.following) is not None:
            self._number += sum(map(self._counts, difference.added))
            self._number -= sum(map(self._counts, difference.removed))
            self._applied = difference
        return self._number
