"""Decides whether a restarted member is still in the pool of its retained events. It does no I/O.

A machine that moves from staging to production must not bring staging's version along. But after a
power cut, one old machine among new ones must. Serf's pools have no name, so the first retained event
gives its pool a random ID, which settles the usual case. Without that ID, it depends on the *strangers*,
the members that this one did not know before:

* If the operator has pointed this member elsewhere, strangers mean another pool.
* If its seeds are unchanged, they are new machines of its own pool, unless one was running before
  this member stopped. The seeds would have led to that one earlier, so they lead elsewhere now.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from gossip.api.retained.table import checksum_of
from gossip.swim.claims import ID_TAG

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from gossip.events import Member
    from gossip.serf.retained import Summary
    from gossip.wire.retained import RetainedEvent

__all__ = ["MAX_REMEMBERED", "Doubt", "Home", "identity_of", "remembered"]

MAX_REMEMBERED = 1024
"""Seeds that are stored, and peers."""


class Home(NamedTuple):
    """What a member stores about its pool. It keeps only hashes, since a seed may hold a secret.

    Attributes:
        pool: the pool's ID. Pools that merge keep the lower one.
        realm: its gossip key, label and datacenter.
        seeds: the addresses and sources through which this member has sought it.
        peers: its members; see `identity_of`.
        seen_at: a Unix time at which this member still ran. After a clean stop, that of the stop.
    """

    pool: int = 0
    realm: int = 0
    seeds: tuple[int, ...] = ()
    peers: tuple[int, ...] = ()
    seen_at: float = 0.0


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
        self._realm = realm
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

    def strangers(self, others: Iterable[Member]) -> list[str]:
        """Return the members that are neither remembered nor have shown the stored ID."""
        peers = set(self._home.peers)
        companions = {name for name, one in self.met.items() if one.pool == self._home.pool}
        unknown = (one.name for one in others if identity_of(one) not in peers)
        return [name for name in unknown if name not in companions]

    def holders(self) -> list[str]:
        """Return the members that have retained events under another ID."""
        return [
            name for name, one in self.met.items() if one.digest and one.pool != self._home.pool
        ]

    def is_home(self, uptimes: Sequence[float | None], own_uptime: float, now: float) -> bool:
        """Decide, given how long strangers have run. None stands for one that does not say."""
        if self.is_vouched_for or not uptimes:
            return True
        if self.is_redirected:
            # A pool's first machine had no seeds. It may get some, and then be found by new machines.
            is_founder = not self._home.seeds and self._realm == self._home.realm
            are_newcomers = all(one is not None and one < own_uptime for one in uptimes)
            return is_founder and are_newcomers and not self.holders()
        if not self._has_seeds and any(one.is_alone and not one.pool for one in self.met.values()):
            return True  # it has joined us
        absence = max(now - self._home.seen_at, own_uptime)  # the clock may have been set back
        return all(one is None or one < absence for one in uptimes)

    def successors(self, entries: Iterable[RetainedEvent], clock: int) -> list[RetainedEvent]:
        """Return those events of strangers that came after our stop, dated after our Lamport `clock`.

        New machines that started while the whole pool was off count from 1 again. What was
        deployed to them must not lose to the older events that this member brings back.
        """
        later = (one for one in entries if one.fired_at > self._home.seen_at)
        return [one._replace(ltime=one.ltime + clock) for one in later]
