"""Counts the live members that meet a condition, for many waiting requests at once.

A pass over the pool for each request and each change would stop the loop. So a request starts
with the count of an equal request, or else with the members that have one of its names or tags.
After a change, it only looks at the members that differ; see `gossip.view.member_index`.
"""

lazy from collections.abc import Callable, Collection, Hashable, Iterable, Mapping

from gossip.events import MemberStatus
lazy from gossip.aio import Cluster
lazy from gossip.events import Member
lazy from gossip.view.member_index import Difference

__all__ = ["Headcount", "SharedCounts"]

MAX_COUNTS = 256
"""Conditions whose count is kept until the next change. Clients choose them."""


class SharedCounts:
    """The counts that were made since a pool's last change."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._version = -1
        self._counts: dict[Hashable, int] = {}

    def get(self, key: Hashable, count: Callable[[], int]) -> int:
        """Return `count()`, which is called only once for each key until the next change."""
        if self._version != self.cluster.members_version:
            self._version = self.cluster.members_version
            self._counts.clear()
        if key not in self._counts:
            if len(self._counts) >= MAX_COUNTS:
                self._counts.clear()
            self._counts[key] = count()
        return self._counts[key]


class Headcount:
    """The number of live members for which `counts` is true.

    `counts` must depend on the member alone. It must be false for a member that lacks one of `tags`,
    or whose name is not among `names`, if there are any. Headcounts with one `key` must count alike.
    """

    def __init__(
        self,
        shared: SharedCounts,
        counts: Callable[[Member], bool],
        names: Collection[str],
        tags: Mapping[str, str],
        *,
        key: Hashable,
    ) -> None:
        self._index = shared.cluster.internals.member_index
        self._counts = counts
        self._applied: Difference = self._index.refresh()
        self._number = shared.get(key, lambda: self._among(self._index.candidates(names, tags)))

    def current(self) -> int:
        """Return the number as of now."""
        self._index.refresh()
        while (difference := self._applied.following) is not None:
            self._number += self._among(difference.added) - self._among(difference.removed)
            self._applied = difference
        return self._number

    def _among(self, members: Iterable[Member]) -> int:
        return sum(self._counts(one) for one in members if one.status is MemberStatus.ALIVE)
