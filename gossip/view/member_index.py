"""Finds members by name, tag, address or node ID, at a cost that does not grow with the pool.

The index is built at its first use. From then on the registry notes which names change, and the next
lookup applies only those. So a member that looks nothing up pays nothing, and no packet waits for it.

Each such update is also kept as a `Difference`, for readers that maintain a figure of their own. The
differences form a linked list. A reader holds the last link that it has applied, so a link is freed
once all have passed it.
"""

from dataclasses import dataclass, field
from itertools import count
lazy from collections.abc import Collection, Iterable, Mapping, Sequence

from gossip.events import MemberStatus
from gossip.serf.tags import is_capable
from gossip.swim.addresses.claims import ID_TAG
lazy from gossip.events import Member
lazy from gossip.serf.status.members import MemberRegistry

__all__ = ["Difference", "MemberIndex"]

MAX_GROUPINGS = 16
"""Tags by whose values the members are grouped at one time. Clients choose the keys."""


@dataclass(slots=True)
class Difference:
    """How the member list changed. A member with a new status or new tags is in both lists."""

    removed: list[Member] = field(default_factory=list)
    added: list[Member] = field(default_factory=list)
    following: Difference | None = None


class _Grouping:
    """The names of the members by the value of one tag, or with the key None by their IP address."""

    def __init__(self, key: str | None, members: Iterable[Member]) -> None:
        self._key = key
        self.names: dict[str, set[str]] = {}
        self.add(members)

    def add(self, members: Iterable[Member]) -> None:
        for member in members:
            if (value := self._value(member)) is not None:
                self.names.setdefault(value, set()).add(member.name)

    def remove(self, members: Iterable[Member]) -> None:
        for member in members:
            if (value := self._value(member)) is not None:
                self.names[value].remove(member.name)
                if not self.names[value]:
                    del self.names[value]

    def _value(self, member: Member) -> str | None:
        return member.addr if self._key is None else member.tags.get(self._key)


class MemberIndex:
    """The members of any status. Each answer is current, and in the order of `Cluster.members`.

    A registry can have only one index, since that takes its `MemberRegistry.unindexed`.
    """

    def __init__(self, registry: MemberRegistry) -> None:
        self._registry = registry
        self._members: dict[str, Member] = {}
        self._positions: dict[str, int] = {}
        self._next_position = count()
        self._groupings: dict[str | None, _Grouping] = {}
        self._capable: set[str] | None = None  # until somebody asks
        self._capable_in_order: list[str] | None = None
        self._latest = Difference()

    def __len__(self) -> int:
        return len(self._registry)

    def candidates(self, names: Collection[str], tags: Mapping[str, str]) -> list[Member]:
        """Return members that include all those with one of the names, if any, and with the tags.

        Only one condition is looked up, so the caller has to apply them all.
        """
        if names:
            self.refresh()
            return self._in_order(name for name in names if name in self._members)
        if tags:
            key = min(tags)
            return self._group(key, tags[key])
        return self._registry.views()

    def at_address(self, ip: str) -> list[Member]:
        """Return the members that have an IP address."""
        return self._group(None, ip)

    def has_node_id(self, node_id: str) -> bool:
        """Whether a member of any status has this node ID."""
        return bool(self._group(ID_TAG, node_id))

    def has_live_node_id(self, node_id: str | None) -> bool:
        """Whether a live member has this node ID."""
        holders = self._group(ID_TAG, node_id) if node_id else ()
        return any(one.status is MemberStatus.ALIVE for one in holders)

    def capable(self) -> Sequence[str]:
        """Return the names of the live members that give receipts."""
        self.refresh()
        if self._capable is None:
            self._capable = self._capable_among(self._members.values())
        if self._capable_in_order is None:
            self._capable_in_order = sorted(self._capable, key=self._positions.__getitem__)
        return self._capable_in_order

    def _capable_among(self, members: Iterable[Member]) -> set[str]:
        alive = (
            self._registry.get(one.name) for one in members if one.status is MemberStatus.ALIVE
        )
        return {one.info.name for one in alive if one and is_capable(one.info.meta)}

    def refresh(self) -> Difference:
        """Catch up with the registry, and return the latest difference."""
        noted = self._registry.unindexed
        if noted is None or noted:
            self._registry.unindexed = []
            self._update(self._renumber_all() if noted is None else self._renumber(noted))
        return self._latest

    def _renumber_all(self) -> Iterable[str]:
        """Take each member's position from the registry. Return the names that may have changed."""
        names = (member.info.name for member in self._registry)
        self._positions = dict(zip(names, self._next_position, strict=False))
        return self._members.keys() | self._positions.keys()

    def _renumber(self, noted: list[tuple[str, bool]]) -> Iterable[str]:
        """Repeat the registry's steps: a member that was reaped and has returned comes last."""
        for name, is_listed in noted:
            if is_listed:
                self._positions.setdefault(name, next(self._next_position))
            else:
                self._positions.pop(name, None)
        return {name for name, _ in noted}

    def _update(self, names: Iterable[str]) -> None:
        difference = Difference()
        for name in names:
            listed = self._registry.get(name)
            new = None if listed is None else self._registry.view(listed)
            old = self._members.get(name)
            if old is new:  # every change of a member makes a new `Member`
                continue
            if old is not None:
                difference.removed.append(self._members.pop(name))
            if new is not None:
                difference.added.append(new)
                self._members[name] = new
        for grouping in self._groupings.values():
            grouping.remove(difference.removed)
            grouping.add(difference.added)
        if self._capable is not None:
            self._capable -= {one.name for one in difference.removed}
            self._capable |= self._capable_among(difference.added)
            self._capable_in_order = None
        self._latest.following = difference
        self._latest = difference

    def _group(self, key: str | None, value: str) -> list[Member]:
        self.refresh()
        if key not in self._groupings:
            if len(self._groupings) >= MAX_GROUPINGS:
                self._groupings.clear()
            self._groupings[key] = _Grouping(key, self._members.values())
        return self._in_order(self._groupings[key].names.get(value, ()))

    def _in_order(self, names: Iterable[str]) -> list[Member]:
        return [self._members[name] for name in sorted(names, key=self._positions.__getitem__)]
