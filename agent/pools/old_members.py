"""Finds the agents of a pool whose release is no longer supported beside this one."""

from agent.version import is_too_old
from gossip.events import MemberStatus
lazy from gossip.aio import Cluster

__all__ = ["OldMembers"]


class OldMembers:
    """The live agents that are too old. A library member announces no release, so it is never one."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._version: int | None = None
        self._names: tuple[str, ...] = ()

    def names(self) -> tuple[str, ...]:
        """Return their sorted names. The member list is read only after it has changed."""
        if self._version != self._cluster.members_version:
            self._version = self._cluster.members_version
            live = (one for one in self._cluster.members() if one.status is MemberStatus.ALIVE)
            old = (one.name for one in live if is_too_old(one.tags.get("build", "")))
            self._names = tuple(sorted(old))
        return self._names
