"""The members of a pool, indexed for DNS names."""

from collections import defaultdict
from functools import cached_property
lazy from collections.abc import Iterable

from agent.dns.hosts import Host
from agent.pools.departed import departed
from gossip.events import MemberStatus
lazy from agent.acl.rights import Rights
lazy from gossip.events import Member

__all__ = ["MemberTable"]

MAX_SELECTIONS = 16
"""Selections of members that are kept."""


class MemberTable:
    """The members at one moment. Names and tags are looked up in lower case.

    Attributes:
        version: the `members_version` of the pool at that moment.
        departed: the members that failed or left.
    """

    def __init__(self, members: Iterable[Member], version: int) -> None:
        self.version = version
        # Of two names that differ only in case, the alive one wins.
        ordered = sorted(members, key=lambda one: one.status is MemberStatus.ALIVE)
        self.by_name = {one.name.lower(): one for one in ordered}
        self.departed = departed(ordered)
        self._selections: dict[tuple[Rights | None, str, str, bool], list[Host]] = {}

    def select(self, rights: Rights | None, key: str, value: str, *, below: bool) -> list[Host]:
        """Return the readable alive members, or those with a tag; see `Sources.members`."""
        if (selection := (rights, key, value, below)) not in self._selections:
            if len(self._selections) >= MAX_SELECTIONS:
                del self._selections[next(iter(self._selections))]
            self._selections[selection] = [
                Host(one.name, one.addr, one.port)
                for one in (self._with_tag(key, value, below=below) if key else self._alive)
                if rights is None or rights.reads("node", one.name)
            ]
        return self._selections[selection]

    def name_at(self, rights: Rights | None, ip: str) -> str:
        """Return the name of the first readable, alive member at an address, or else ""."""
        names = self._by_address.get(ip, ())
        return next((one for one in names if rights is None or rights.reads("node", one)), "")

    def has_name_below(self, rights: Rights | None, name: str) -> bool:
        """Whether the name of a readable, present member ends in a dot and `name`."""
        below = self._below.get(name, ())
        return any(rights is None or rights.reads("node", one) for one in below)

    def is_gone(self, host: Host, *, is_stale: bool) -> bool:
        """Whether the node of a catalog entry has failed or left.

        A stale entry is also gone if its member has been reaped or has another address now.
        """
        member = self.by_name.get(host.node.lower())
        if member is None:
            return host.gossips and is_stale
        has_address = member.addr == (host.node_address or host.address)
        if host.node.lower() not in self.departed:
            return host.gossips and is_stale and not has_address
        return host.gossips or has_address  # else an external node has the member's name

    def _with_tag(self, key: str, value: str, *, below: bool) -> Iterable[Member]:
        by_value = self._by_tag.get(key, {})
        values = [one for one in by_value if one.endswith(f".{value}")] if below else [value]
        # A member is listed twice if two of its keys differ only in case.
        return {member.name: member for one in values for member in by_value.get(one, ())}.values()

    @cached_property
    def _by_tag(self) -> dict[str, dict[str, list[Member]]]:
        """The alive members by the key and the value of each tag."""
        found: defaultdict[str, dict[str, list[Member]]] = defaultdict(lambda: defaultdict(list))
        for member in self._alive:
            for key, value in member.tags.items():
                found[key.lower()][value.lower()].append(member)
        return found

    @cached_property
    def _alive(self) -> list[Member]:
        return [one for one in self.by_name.values() if one.status is MemberStatus.ALIVE]

    @cached_property
    def _by_address(self) -> dict[str, list[str]]:
        names: dict[str, list[str]] = {}
        for member in self._alive:
            names.setdefault(member.addr, []).append(member.name)
        return names

    @cached_property
    def _below(self) -> dict[str, list[str]]:
        below: dict[str, list[str]] = {}
        for name, member in self.by_name.items():
            rest = name
            while name not in self.departed and (rest := rest.partition(".")[2]):
                below.setdefault(rest, []).append(member.name)
        return below
