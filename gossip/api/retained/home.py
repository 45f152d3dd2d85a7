"""Decides whether a restarted member is still in the pool of its retained events. It does no I/O.

A machine that moves from staging to production must not bring staging's version along. But after a
power cut, one old machine among new ones must. Serf's pools have no name, so the first retained event
gives its pool a random ID, which settles the usual case. A pool that retains nothing shows no ID.
Then the question is whether the operator has pointed this member elsewhere.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from gossip.api.retained.table import checksum_of
from gossip.swim.claims import ID_TAG

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.events import Member
    from gossip.serf.retained import Summary

__all__ = ["MAX_REMEMBERED", "Doubt", "Home", "identity_of", "remembered"]

MAX_REMEMBERED = 1024
"""Seeds that are stored, and peers."""


class Home(NamedTuple):
    """What a member stores about its pool. All but the ID are hashes, since a seed may hold a secret.

    Attributes:
        pool: the pool's ID. Pools that merge keep the lower one.
        realm: its gossip key, label and datacenter.
        seeds: the addresses and sources through which this member has sought it.
        peers: its members; see `identity_of`.
    """

    pool: int = 0
    realm: int = 0
    seeds: tuple[int, ...] = ()
    peers: tuple[int, ...] = ()


def identity_of(member: Member) -> int:
    """Tell a member from its namesake in another pool: by its node ID, or else by its address."""
    return checksum_of((member.name, member.tags.get(ID_TAG) or (member.addr, member.port)))


def remembered(stored: tuple[int, ...], current: Iterable[int]) -> tuple[int, ...]:
    """Add the current hashes to the stored ones. The result is unchanged unless one is new."""
    wanted = sorted(current)[:MAX_REMEMBERED]
    if set(wanted) <= set(stored):
        return stored
    return tuple(dict.fromkeys((*wanted, *stored)))[:MAX_REMEMBERED]


class Doubt:
    """The evidence about the present pool, from a restart until the decision.

    Attributes:
        is_redirected: the member has another realm than before, or has joined through other seeds.
        met: what the members said with which it has exchanged states.
    """

    def __init__(self, home: Home, realm: int) -> None:
        self.is_redirected = realm != home.realm
        self.met: dict[str, Summary] = {}
        self._home = home
        self._has_seeds = False

    def note_seeds(self, seeds: set[int]) -> None:
        """Note the seeds of one join. A list that was only extended leads to the same pool."""
        self._has_seeds = True
        if seeds.isdisjoint(self._home.seeds):
            self.is_redirected = True

    def note(self, summary: Summary) -> None:
        """Note what a member said."""
        if len(self.met) < MAX_REMEMBERED:
            self.met[summary.sender] = summary

    @property
    def is_vouched_for(self) -> bool:
        """Whether a member that has no doubt itself has shown the stored ID."""
        return any(one.pool == self._home.pool and one.digest for one in self.met.values())

    def is_home(self, others: Iterable[Member]) -> bool:
        """Decide, given the other live members."""
        if self.is_vouched_for:
            return True
        peers = set(self._home.peers)
        companions = {name for name, one in self.met.items() if one.pool == self._home.pool}
        known = [one.name in companions or identity_of(one) in peers for one in others]
        if self.is_redirected:
            return all(known)  # a known member among strangers may have moved too
        if companions or any(known):
            return True
        if any(one.pool for one in self.met.values()):
            return False
        # Strangers that retain nothing: our usual seeds have led to them, or a newcomer joins us.
        return self._has_seeds or any(one.is_alone for one in self.met.values())
