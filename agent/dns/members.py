"""The members of a pool, indexed for DNS names."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from agent.dns.hosts import Host
from agent.pools.departed import departed
from gossip.events import MemberStatus

if TYPE_CHECKING:
    from collections.abc import Iterable

    from agent.acl.rights import Rights
    from gossip.events import Member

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
                for one in self.by_name.values()
                if one.status is MemberStatus.ALIVE
                and (not key or _has_tag(one, key, value, below=below))
                and (rights is None or rights.reads("node", one.name))
            ]
        return self._selections[selection]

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

    @cached_property
    def _below(self) -> dict[str, list[str]]:
        below: dict[str, list[str]] = {}
        for name, member in self.by_name.items():
            rest = name
            while name not in self.departed and (rest := rest.partition(".")[2]):
                below.setdefault(rest, []).append(member.name)
        return below


def _has_tag(member: Member, key: str, value: str, *, below: bool) -> bool:
    return any(
        k.lower() == key and (v.lower().endswith(f".{value}") if below else v.lower() == value)
        for k, v in member.tags.items()
    )
