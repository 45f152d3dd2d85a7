"""Finds the machines that run outside the pool, because a live member has their node ID.

This only observes; `agent.pools.names` decides. A refused machine dials only its seeds and former
peers, so there are two kinds of evidence:

* This agent has refused it recently.
* It answers a ping under its own name, although it has left or failed and a live member has its ID.
  A renamed agent looks the same in the member list, but its former name answers nowhere.

The clone itself may never have listed its original. It has that address from its data directory.

A refusal is shown for ``retry_interval`` plus 90 s after the last attempt. The warning ends when
the machine joins, or when the member stops or gets another ID.
"""

import asyncio
import time
from math import inf
from typing import NamedTuple

from agent.model.entries import folded
from agent.pools.names import has_own_id
from gossip.events import MemberStatus
from gossip.swim.addresses.claims import ID_TAG
lazy from gossip.aio import Cluster
lazy from gossip.events import Member
lazy from gossip.wire.address import Address

__all__ = ["Copies", "Outsider"]

MAX_REFUSED = 32
"""Refused machines that are remembered. The oldest are dropped."""
MAX_PINGED = 8
"""Machines that are pinged in one round."""
PING_INTERVAL = 5.0
"""Seconds between rounds at least. They run only while somebody reads the overview."""
PING_TIMEOUT = 0.5
"""Seconds. The overview waits for the round, and a former address is often silent."""

_GONE = {MemberStatus.LEFT, MemberStatus.FAILED}


class Outsider(NamedTuple):
    """A machine that was last seen with the node ID of the member `holder`."""

    name: str
    address: Address
    node_id: str
    holder: str


class Copies:
    """The outsiders of one pool. `node_id` is ours, or empty if IDs need not be unique."""

    def __init__(self, cluster: Cluster, node_id: str) -> None:
        self._cluster = cluster
        self._node_id = folded(node_id)
        self._refused: dict[str, tuple[Outsider, float]] = {}  # with the time; oldest first
        self._answering: list[Outsider] = []
        self._twins: list[list[str]] = []
        self._twins_version = 0
        self._pinged_at = -inf
        self._pinging = asyncio.Lock()

    def note_refusal(self, member: Member, holder: str) -> None:
        """Remember that a member was refused for the node ID of `holder`."""
        self._refused.pop(member.name, None)
        if len(self._refused) >= MAX_REFUSED:
            del self._refused[next(iter(self._refused))]
        self._refused[member.name] = _outsider(member, holder), time.monotonic()

    def outsiders(self, max_age: float) -> list[Outsider]:
        """Return those that answered the last `ping`, or were refused within `max_age` seconds."""
        oldest = time.monotonic() - max_age
        found = {one.name: one for one in self._answering}
        found |= {name: one for name, (one, at) in self._refused.items() if at >= oldest}
        return sorted(filter(self._is_kept_out, found.values()))

    def twins(self) -> list[list[str]]:
        """Return the groups of live members that share a node ID.

        This agent has admitted both, as when one of them returns, but they refuse each other.
        """
        if self._twins_version != self._cluster.members_version:  # each overview asks
            self._twins_version = self._cluster.members_version
            self._twins = self._find_twins()
        return self._twins

    def _find_twins(self) -> list[list[str]]:
        addresses: dict[str, dict[Address, str]] = {}
        for member in self._cluster.members() if self._node_id else ():
            if member.status is MemberStatus.ALIVE and _id_of(member) and has_own_id(member):
                # A renamed agent may be listed twice for a moment, at one address.
                addresses.setdefault(_id_of(member), {})[member.addr, member.port] = member.name
        return sorted(sorted(names.values()) for names in addresses.values() if len(names) > 1)

    async def ping(self) -> None:
        """Find out which of the possible outsiders run, unless that is known from a recent round."""
        async with self._pinging:
            if not self._node_id or time.monotonic() < self._pinged_at + PING_INTERVAL:
                return
            self._pinged_at = time.monotonic()
            candidates = self._candidates()[:MAX_PINGED]
            answers_at = self._cluster.internals.reports.answers_at
            answers = await asyncio.gather(
                *(answers_at(one.name, one.address, PING_TIMEOUT) for one in candidates)
            )
            self._answering = [one for one, runs in zip(candidates, answers, strict=True) if runs]

    def _candidates(self) -> list[Outsider]:
        members = self._cluster.members()
        alive = [member for member in members if member.status is MemberStatus.ALIVE]
        holders = {_id_of(member): member.name for member in alive if _id_of(member)}
        own = self._cluster.config.name
        found = {
            home.name: Outsider(home.name, (home.host, home.port), folded(home.node_id), own)
            for home in reversed(self._cluster.internals.directory.former_homes)
        }
        for member in members:
            if member.status in _GONE and (holder := holders.get(_id_of(member))):
                found[member.name] = _outsider(member, holder)
        taken = {(member.addr, member.port) for member in alive}
        return [
            one for one in found.values() if one.address not in taken and self._is_kept_out(one)
        ]

    def _is_kept_out(self, outsider: Outsider) -> bool:
        """Whether the cause lasts: the holder is alive with that ID, and the outsider is not in."""
        holder = self._cluster.member(outsider.holder)
        if holder is None or holder.status is not MemberStatus.ALIVE:
            return False
        if (holder.addr, holder.port) == outsider.address:
            return False  # late news of the holder's own former name
        listed = self._cluster.member(outsider.name)
        return _id_of(holder) == outsider.node_id and (listed is None or listed.status in _GONE)


def _outsider(member: Member, holder: str) -> Outsider:
    return Outsider(member.name, (member.addr, member.port), _id_of(member), holder)


def _id_of(member: Member) -> str:
    return folded(member.tags.get(ID_TAG, ""))
