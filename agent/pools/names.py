"""Keeps node names and IDs unique in a pool.

A pool distinguishes ``web1`` from ``WEB1``, but the catalog does not. Two such members would
overwrite each other's address and delete each other's services, so the second is rejected.

A name is reserved while its holder is alive, and for `gossip.config.Config.dead_node_reclaim_time`
after it fails. A node ID is reserved while its holder is alive; a duplicate means that a data
directory was copied.

Consul agents admit duplicate names. A pool with such a pair can still be joined,
because the joining agent cannot fix it. The catalog then keeps the first node; see
`agent.store.writes`.
"""

import re
from functools import lru_cache
lazy from collections.abc import Callable, Sequence

from agent.model.entries import are_two_nodes, folded
from agent.version import is_ours
from gossip.events import MemberStatus
from gossip.wire.address import join_host_port
lazy from gossip.events import Member

__all__ = ["MIN_PURGE", "Identities", "has_own_id"]

FIRST_UNIQUE = (0, 8, 5)
"""Older Consul versions derive the node ID from the host, so agents on one host share it."""
MIN_PURGE = 64
"""Names or IDs stored before the first check for holders that are gone."""
ID_ADVICE = (
    "remove the file node-id from a data directory that was copied; an agent that was renamed can join"
    " once its former name has left or failed"
)
NAME_ADVICE = "node names are case-insensitive, so start one of them with another name (-node)"
_GONE = (MemberStatus.LEFT, MemberStatus.FAILED)


class Identities:
    """Decides whether the names and node IDs of new members are free.

    Args:
        name: this agent's name.
        node_id: this agent's ID; empty to disable the comparison of IDs.
        find: looks up a member by its exact name.
        is_free: returns whether the name of a failed member may be reused yet.
        on_copy: called with a member that is refused for its node ID, and the name of the holder.
    """

    def __init__(
        self,
        name: str,
        node_id: str,
        find: Callable[[str], Member | None],
        is_free: Callable[[str], bool],
        on_copy: Callable[[Member, str], None] = lambda _member, _holder: None,
    ) -> None:
        self._name = name
        self._node_id = folded(node_id)
        self._find = find
        self._is_free = is_free
        self._on_copy = on_copy
        self._ids = _Index(find, _id_of)
        self._names = _Index(find, _name_of)

    def admit(self, members: Sequence[Member]) -> str | None:
        """Return why these members may not join, or store their names and IDs and return None."""
        ids: dict[str, list[str]] = {}
        names: dict[str, list[str]] = {}
        own_key = folded(self._name)
        for member in members:
            # A join brings a whole pool in one call, so only keys that are taken get a closer look.
            node_id, key = _id_of(member), _name_of(member)
            namesakes = self._names.names(key)
            if (node_id == self._node_id or node_id in ids or self._ids.names(node_id)) and (
                problem := self._id_problem(member, ids)
            ):
                return problem
            if (namesakes or key == own_key) and (problem := self._name_problem(member)):
                return problem
            if self._node_id and node_id and has_own_id(member):
                ids[node_id] = [member.name]
            if _has_node_name(member) and member.name not in namesakes:
                names.setdefault(key, []).append(member.name)
        self._ids.replace(ids)
        self._names.replace(names)
        return None

    def _id_problem(self, member: Member, fresh: dict[str, list[str]]) -> str | None:
        node_id = _id_of(member)
        if not self._node_id or not node_id or _is_gone(member):
            return None
        problem = f"Member '{member.name}' has conflicting node ID '{member.tags['id']}'"
        if node_id == self._node_id and member.name != self._name:
            self._on_copy(member, self._name)
            return f"{problem} with this agent's ID: {ID_ADVICE}"
        if not has_own_id(member):
            return None
        holders = fresh.get(node_id) or [
            holder.name
            for holder in self._ids.holders(node_id)
            if holder.status is MemberStatus.ALIVE
        ]
        for other in holders:
            if other != member.name:
                self._on_copy(member, other)
                return f"{problem} with member '{other}': {ID_ADVICE}"
        return None

    def _name_problem(self, member: Member) -> str | None:
        if not _has_node_name(member) or member.name == self._name:
            return None
        problem = (
            f"Member '{member.name}' at {join_host_port(member.addr, member.port)} has the name of"
        )
        key = _name_of(member)
        if key == folded(self._name):
            return f"{problem} this agent, '{self._name}': {NAME_ADVICE}"
        if not self._names.names(key) or self._is_in(member):
            return None
        for other in self._names.holders(key):
            if other.name != member.name and self._keeps_name(other, member):
                where = join_host_port(other.addr, other.port)
                return f"{problem} member '{other.name}' at {where}: {NAME_ADVICE}"
        return None

    def _is_in(self, member: Member) -> bool:
        """Whether a member is in the pool, or was just admitted and is about to appear."""
        known = self._find(member.name)
        if known is None:
            return member.name in self._names.names(_name_of(member))
        return known.status in {MemberStatus.ALIVE, MemberStatus.LEAVING}

    def _keeps_name(self, holder: Member, newcomer: Member) -> bool:
        """Whether a name is still reserved for its holder."""
        if holder.status is MemberStatus.FAILED:
            was_renamed = bool(_id_of(holder)) and not are_two_nodes(
                _id_of(holder), _id_of(newcomer)
            )
            return not was_renamed and not self._is_free(holder.name)
        return holder.status is not MemberStatus.LEFT


class _Index:
    """Finds the members with a name or node ID without a scan of the pool.

    Entries are not updated when members change. Each lookup checks them against the pool instead.
    """

    def __init__(
        self, find: Callable[[str], Member | None], key_of: Callable[[Member], str]
    ) -> None:
        self._find = find
        self._key_of = key_of
        self._names: dict[str, list[str]] = {}
        self._purge_at = MIN_PURGE

    def names(self, key: str) -> Sequence[str]:
        """Return the names last admitted with a key, whether or not they are in the pool."""
        return self._names.get(key, ())

    def holders(self, key: str) -> list[Member]:
        """Return the members of the pool that still have the key."""
        found = map(self._find, self.names(key))
        return [member for member in found if member and self._key_of(member) == key]

    def replace(self, fresh: dict[str, list[str]]) -> None:
        """Store newcomers in place of the members that had their keys before."""
        if len(self._names) > self._purge_at:
            # Purge first, because the newcomers are not in the pool yet. Doubling the limit keeps
            # the cost per admission constant.
            self._names = {key: names for key, names in self._names.items() if self.holders(key)}
            self._purge_at = max(MIN_PURGE, 2 * len(self._names))
        self._names |= fresh
        # A large pool is merged in slices, and must not be purged before it has arrived.
        self._purge_at = max(self._purge_at, 2 * len(fresh))


def _id_of(member: Member) -> str:
    return folded(member.tags.get("id", ""))


def _name_of(member: Member) -> str:
    return folded(member.name)


def _is_gone(member: Member) -> bool:
    """Whether a member left or failed. Peers still list it for a while."""
    return member.status in _GONE


def _has_node_name(member: Member) -> bool:
    """Whether a newcomer will be in the catalog. Plain Serf nodes are not."""
    return member.status is MemberStatus.ALIVE and member.tags.get("role") in {"consul", "node"}


def has_own_id(member: Member) -> bool:
    """Whether a member runs a version that gives each agent its own node ID."""
    return not _is_gone(member) and _has_unique_ids(member.tags.get("build", ""))


@lru_cache(maxsize=64)
def _has_unique_ids(build: str) -> bool:
    numbers = re.match(r"v?(\d{1,9})\.(\d{1,9})\.(\d{1,9})", build, re.ASCII)
    return is_ours(build) or (
        numbers is not None and tuple(map(int, numbers.groups())) >= FIRST_UNIQUE
    )
