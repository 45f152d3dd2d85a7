"""Decides when a member looks up its seeds, and which of their addresses it joins.

Serf joins once, and forgets failed members after a day or three. Pools that never met, or were
apart for longer, would stay apart. A member therefore works in *rounds* for as long as it runs:

    step --a round is due--> the driver looks up the seeds --> found --> waves of 4, 8, 16... dials

A round dials only addresses that it has just looked up and that are not live members. Rounds are
frequent while the need is *urgent*: the member is alone, none of its seeds leads to a live member,
or the program misses a member. In a pool of more than `SEEKERS`, a member skips most of its
rounds, so the cost of the pool does not grow with its size.

An address that answers without becoming a live member is an *alias*: another way to this node or
to a known member. It is dialed rarely, because a load balancer may lead elsewhere next time.

This module does no I/O. `gossip.joining.retry` drives it with asyncio, and the simulator in virtual time.
It is outside the core, whose fields are part of every flight record.
"""

from collections import deque
from dataclasses import dataclass
from ipaddress import ip_address
from math import inf
lazy from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
lazy from random import Random

from gossip.events import MemberStatus
from gossip.serf.state import Lifecycle
from gossip.swim.members import Status
from gossip.wire.address import join_host_port
lazy from gossip.serf.node import Node
lazy from gossip.swim.exchange import Exchange
lazy from gossip.wire.address import Address

__all__ = ["WAVE_INTERVAL", "Seeker"]

URGENT_INTERVAL = 4.0
"""Average seconds between urgent rounds. The first ones come sooner."""
CALM_INTERVAL = 30.0
"""Average seconds between other rounds."""
SEEKERS = 4
"""Average number of members in a pool that carry out a round."""
WAVE_INTERVAL = 0.5
"""Seconds between the waves of a round. An answer usually makes the later waves unnecessary."""
FIRST_WAVE = 4
"""Dials in the first wave. Each further wave is twice as large."""
MAX_RETRIES = 24
"""Addresses in one round that were dialed before. Those that have waited longest come first."""
MAX_SHARED_RETRIES = 6
"""The same for an urgent round of a member that is not alone, since others have rounds too."""
MAX_IN_FLIGHT = 256
"""Open dials at which addresses that were never dialed have to wait."""
MAX_NEW_PER_MINUTE = 512
"""Dials per minute to addresses that were never dialed."""
HEAD_START = 120.0
"""Seconds of waiting that are credited to an address at which a member has lived."""
ALIAS_PAUSES = (4.0, 45.0)
"""The first and the longest pause before an alias is dialed again, seconds."""
LINGER = 120.0
"""Seconds for which a departed member may still answer. Its address is no alias meanwhile."""


@dataclass(slots=True)
class _Contact:
    """What is known about one address of a seed."""

    dialed_at: float = -inf
    error: str = "no answer yet"
    alias_pause: float = 0.0  # 0 unless it is an alias
    was_live: bool = False


class Seeker:
    """Keeps one node joined to its seeds. All times are the driver's.

    Call `step` at `due`, and soon after a member has changed or become suspect.

    Attributes:
        due: when `step` has work to do.
        answered: the addresses whose last dial succeeded, aliases included.
        is_wanting: returns whether the program misses a member that the seeds may lead to.
        on_dials: called with the exchanges of each `join`.
    """

    def __init__(
        self,
        node: Node,
        dice: Random,
        *,
        ignore_old: Callable[[], bool],
        on_answer: Callable[[Address], None] = lambda _address: None,
    ) -> None:
        self.due = inf
        self.answered: set[Address] = set()
        self.is_wanting: Callable[[], bool] = lambda: False
        self.on_dials: Callable[[list[Exchange]], None] = lambda _exchanges: None
        self._node = node
        self._dice = dice
        self._ignore_old = ignore_old
        self._on_answer = on_answer
        self._seeds: dict[str, Sequence[Address] | None] = {}  # None until the first lookup
        self._contacts: dict[Address, _Contact] = {}
        self._heard: set[str] = set()
        self._live: dict[Address, list[str]] = {}  # the names of the live members there
        self._members_version = -1
        self._needs = (False, False, False)
        self._pause = 1.0
        self._round_at = self._wave_at = inf
        self._wave = FIRST_WAVE
        self._waiting: list[Address] = []
        self._in_flight = 0
        self._new_dials: deque[float] = deque([-inf] * MAX_NEW_PER_MINUTE, MAX_NEW_PER_MINUTE)

    @property
    def seeds(self) -> list[str]:
        """The seeds, as the program spelled them."""
        return list(self._seeds)

    @property
    def is_alone(self) -> bool:
        """Whether no other member is alive."""
        return self._node.members.counts[MemberStatus.ALIVE] <= 1

    def missing(self, but: Collection[Address] = ()) -> list[str]:
        """Return the seeds that have no address, or one that is neither a member nor an alias.

        The addresses in `but` are not missed.
        """
        return [
            seed
            for seed, addresses in self._seeds.items()
            if addresses is not None
            and (not addresses or any(self._is_missing(at) for at in addresses if at not in but))
        ]

    def heard(self) -> set[str]:
        """Return the seeds of which an address has ever answered, or been that of a live member."""
        self._note_heard()
        return set(self._heard)

    def errors(self, seeds: Iterable[str]) -> list[str]:
        """Return a line for each address of these seeds that did not answer its last dial."""
        return [
            f"Failed to join {join_host_port(*address)}: {contact.error}"
            for address in self.addresses(seeds)
            if address not in self.answered
            and (contact := self._contacts[address]).dialed_at > -inf
        ]

    def addresses(self, seeds: Iterable[str]) -> list[Address]:
        """Return the distinct addresses of these seeds, as of their last lookup."""
        return list(dict.fromkeys(at for seed in seeds for at in self._seeds.get(seed) or ()))

    def is_member(self, address: Address) -> bool:
        """Whether a live member advertises this address. This node is one.

        A suspect does not count: its successor may listen there already, under another name.
        """
        members, table = self._node.members, self._node.membership.table
        if members.version != self._members_version:
            self._members_version = members.version
            self._live = {}
            for member in members:
                if member.status in {MemberStatus.ALIVE, MemberStatus.LEAVING}:
                    self._live.setdefault(member.info.address, []).append(member.info.name)
        records = map(table.get, self._live.get(_without_zone(address), ()))
        return any(record is not None and record.status is not Status.SUSPECT for record in records)

    # Inputs

    def keep(self, seeds: Iterable[str], now: float) -> None:
        """Replace the seeds."""
        self._seeds = {seed: self._seeds.get(seed) for seed in seeds}
        self._heard.intersection_update(self._seeds)
        self.note({})
        self._hurry(now)

    def step(self, now: float) -> bool:
        """Dial the wave that is due. Return whether to look up the seeds and call `found`."""
        if not self._seeds or self._node.state.lifecycle is not Lifecycle.ALIVE:
            self.due = inf
            return False
        self._review(now)
        begins = False
        if now >= self._round_at:
            pause = self._pause if any(self._needs) else CALM_INTERVAL
            self._pause = min(2 * self._pause, URGENT_INTERVAL)
            self._round_at = now + self._dice.uniform(0.75, 1.25) * pause
            self._waiting.clear()
            begins = self._dice.random() * self._node.members.counts[MemberStatus.ALIVE] < SEEKERS
        self._dial_wave(now)
        return begins

    def note(self, lookups: Mapping[str, Sequence[Address]]) -> None:
        """Store the addresses of some seeds. A failed lookup gives none.

        An address that a name no longer has is forgotten: it may belong to another pool by now.
        """
        self._seeds.update({seed: at for seed, at in lookups.items() if seed in self._seeds})
        known = self._contacts
        self._contacts = {at: known.get(at) or _Contact() for at in self.addresses(self._seeds)}
        self._waiting = [address for address in self._waiting if address in self._contacts]
        self.answered.intersection_update(self._contacts)

    def found(self, lookups: Mapping[str, Sequence[Address]], now: float) -> None:
        """`note` the lookups of a round, and begin to dial."""
        self.note(lookups)
        self._review(now)
        due = [
            address
            for address in self.addresses(lookups)
            if not self.is_member(address)
            and now >= (contact := self._contacts[address]).dialed_at + contact.alias_pause
        ]
        is_shared = any(self._needs) and not self.is_alone
        chosen = self._choose(due, MAX_SHARED_RETRIES if is_shared else MAX_RETRIES)
        self._waiting = list(dict.fromkeys((*chosen, *self._waiting)))
        self._wave, self._wave_at = FIRST_WAVE, now
        self._dial_wave(now)

    def join(self, addresses: Sequence[Address], now: float, *, ignore_old: bool) -> list[Exchange]:
        """Dial these addresses now, whatever is known about them, and remember the outcome."""
        if not addresses or self._node.state.lifecycle is not Lifecycle.ALIVE:
            return []
        exchanges = self._node.join(addresses, now, ignore_old=ignore_old)
        self._in_flight += len(exchanges)
        for address, exchange in zip(addresses, exchanges, strict=True):
            if contact := self._contacts.get(address):
                contact.dialed_at = now
            exchange.on_done(self._ended)
        self.on_dials(exchanges)
        return exchanges

    def join_again(self, seeds: Iterable[str], since: float, now: float) -> list[Exchange]:
        """`join` as many addresses of the seeds as a round may, except those dialed `since`."""
        due = [at for at in self.addresses(seeds) if self._contacts[at].dialed_at <= since]
        return self._join_within_limits(self._choose(due, MAX_RETRIES), now)

    # Internals

    def _review(self, now: float) -> None:
        """Note which addresses are members, and hurry if a new need has arisen."""
        has_seed = False
        for address, contact in self._contacts.items():
            if self.is_member(address):
                contact.was_live, contact.alias_pause, has_seed = True, 0.0, True
            elif contact.alias_pause:
                has_seed = True
        self._note_heard()
        before, self._needs = self._needs, (self.is_alone, self.is_wanting(), not has_seed)
        arisen = [need and not old for need, old in zip(self._needs, before, strict=True)]
        if any(arisen):
            self._hurry(now)
        if any(arisen[:2]):  # an alias may have led to the member that is gone
            for contact in self._contacts.values():
                if contact.alias_pause < inf:
                    contact.alias_pause = min(contact.alias_pause, ALIAS_PAUSES[0])

    def _note_heard(self) -> None:
        for seed in self._seeds.keys() - self._heard:
            if any(at in self.answered or self.is_member(at) for at in self._seeds[seed] or ()):
                self._heard.add(seed)

    def _hurry(self, now: float) -> None:
        self._pause = 1.0
        self._round_at = min(self._round_at, now + self._dice.uniform(0.5, 1.0))
        self.due = min(self.due, self._round_at)

    def _is_missing(self, address: Address) -> bool:
        return not self.is_member(address) and not self._contacts[address].alias_pause

    def _choose(self, addresses: list[Address], retries: int) -> list[Address]:
        """Return the new addresses and some others, the most promising first."""
        contacts = self._contacts
        self._dice.shuffle(addresses)
        addresses.sort(key=lambda at: contacts[at].dialed_at - HEAD_START * contacts[at].was_live)
        new = sum(contacts[address].dialed_at == -inf for address in addresses)
        return sorted(addresses[: new + retries], key=lambda at: not contacts[at].was_live)

    def _dial_wave(self, now: float) -> None:
        if self._waiting and now >= self._wave_at:
            waiting = [address for address in self._waiting if not self.is_member(address)]
            self._join_within_limits(waiting[: self._wave], now)
            self._waiting = waiting[self._wave :]
            self._wave, self._wave_at = 2 * self._wave, now + WAVE_INTERVAL
        self.due = min(self._round_at, self._wave_at if self._waiting else inf)

    def _join_within_limits(self, addresses: list[Address], now: float) -> list[Exchange]:
        allowed: list[Address] = []
        recent = self._new_dials
        for address in addresses:
            contact = self._contacts[address]
            if contact.dialed_at == -inf:
                is_crowded = self._in_flight + len(allowed) >= MAX_IN_FLIGHT
                if (is_crowded and not contact.was_live) or now < recent[0] + 60:
                    continue  # it is still new in the next round
                recent.append(now)
            allowed.append(address)
        return self.join(allowed, now, ignore_old=self._ignore_old())

    def _ended(self, exchange: Exchange, now: float) -> None:
        """Record the outcome of a dial. `now` is the node's local time."""
        self._in_flight -= 1
        address = exchange.address
        if (contact := self._contacts.get(address)) is None:
            return
        if exchange.error is not None:
            contact.error, contact.alias_pause = exchange.error, 0.0
            self.answered.discard(address)
            return
        self.answered.add(address)
        if self.is_member(address) or self._has_just_departed(address, now):
            contact.was_live, contact.alias_pause = True, 0.0
        elif self._is_own_loopback(address):
            contact.alias_pause = inf
        else:
            first, longest = ALIAS_PAUSES
            contact.alias_pause = min(max(2 * contact.alias_pause, first), longest)
        self._on_answer(address)

    def _has_just_departed(self, address: Address, now: float) -> bool:
        return any(
            member.info.address == address and now < member.gone_at + LINGER
            for member in self._node.members
        )

    def _is_own_loopback(self, address: Address) -> bool:
        """Whether only this node can answer here, because it listens on all interfaces."""
        config = self._node.config
        ip, port = _without_zone(address)
        return (
            port == (config.port or self._node.membership.own.info.port)
            and ip_address(ip).is_loopback
            and config.bind in {"0.0.0.0", "::"}  # noqa: S104 - compared, not bound
        )


def _without_zone(address: Address) -> Address:
    return address[0].partition("%")[0], address[1]
