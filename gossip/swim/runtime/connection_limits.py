"""Connection limits for a listener. Each open connection occupies a *slot*.

When a limit is reached, a new connection evicts the oldest silent one, or is refused if there is
none. The per-address limit evicts from that address, the stranger limit evicts a stranger, and the
total limit evicts any connection, strangers first.

A *stranger* connects from an address that no member has. Strangers cannot take all slots, and one
such address cannot take most of them. This leaves room for members and joining nodes. An address
with members is limited only by `Bounds.per_address`, because many members may share a NAT or a
host.

A connection is *silent* until its first bytes arrive. Real clients send immediately, so a silent
connection can be evicted after `Bounds.grace`.
"""

from dataclasses import dataclass, field
from ipaddress import IPv6Address
lazy from collections.abc import Callable

__all__ = ["Bounds", "Places", "network_of"]

MIN_PER_STRANGER = 4
REPORT_INTERVAL = 60.0
"""Seconds between reports of refused or evicted connections."""
GRACE = 0.25
"""The default of `Bounds.grace`."""


@dataclass(slots=True, frozen=True, kw_only=True)
class Bounds:
    """How many connections may be open."""

    total: int
    """Limit for all addresses together."""
    per_address: int = 0
    """Limit for any one address; 0 for none."""
    reserved: int = 0
    """The part of `total` reserved for addresses with members."""
    per_stranger: int = 0
    """Limit for one address without members; 0 for none."""
    grace: float = GRACE
    """Seconds before a silent connection can be evicted."""

    @classmethod
    def with_members(cls, total: int, *, per_address: int = 0, grace: float = GRACE) -> Bounds:
        """Return bounds that give strangers 3/4 of the slots, and one stranger address half."""
        return cls(
            total=total,
            per_address=per_address,
            reserved=total // 4,
            per_stranger=max(total // 2, MIN_PER_STRANGER),
            grace=grace,
        )


@dataclass(slots=True)
class _Peer[T]:
    """The connections of one address. `silent` holds their start times, oldest first."""

    count: int = 0
    silent: dict[T, float] = field(default_factory=dict)


class Places[T]:
    """Tracks and limits the connections of one listener.

    Args:
        bounds: may be replaced at any time; connections that are open stay open.
        displace: closes an evicted connection.

    Attributes:
        refused: number of refused connections.
        displaced: number of evicted connections.
    """

    def __init__(self, bounds: Bounds, displace: Callable[[T], None]) -> None:
        self.bounds = bounds
        self._displace = displace
        self._holders: dict[T, tuple[str, bool]] = {}
        self._peers: dict[str, _Peer[T]] = {}
        # By whether members live at the address.
        self._silent: dict[bool, dict[T, float]] = {True: {}, False: {}}
        self._strangers = 0
        self.refused = self.displaced = 0
        self._reported = 0
        self._next_report = float("-inf")

    def __len__(self) -> int:
        return len(self._holders)

    def take(self, holder: T, address: str, now: float, *, member: bool = True) -> bool:
        """Admit a new connection if there is room. Return whether it was admitted.

        Args:
            holder: the connection.
            address: the result of `network_of`; empty to skip the per-address limits.
            now: local time.
            member: whether members live at the address.
        """
        if not self._has_room(address, now, member=member):
            self.refused += 1
            return False
        peer = self._peers.setdefault(address, _Peer())
        peer.count += 1
        peer.silent[holder] = self._silent[member][holder] = now
        self._holders[holder] = address, member
        self._strangers += not member
        return True

    def spoke(self, holder: T) -> None:
        """Note that a connection sent data, which protects it from eviction."""
        if holder in self._holders:
            address, member = self._holders[holder]
            self._silent[member].pop(holder, None)
            self._peers[address].silent.pop(holder, None)

    def free(self, holder: T) -> None:
        """Release a connection's slot, if it has one."""
        if holder not in self._holders:
            return
        self.spoke(holder)
        address, member = self._holders.pop(holder)
        self._strangers -= not member
        peer = self._peers[address]
        peer.count -= 1
        if not peer.count:
            del self._peers[address]

    def counts(self) -> dict[str, int]:
        """Return the connection statistics."""
        return {
            "open": len(self),
            "limit": self.bounds.total,
            "refused": self.refused,
            "displaced": self.displaced,
        }

    def report(self, now: float) -> str | None:
        """Summarize newly refused or evicted connections, at most once a minute."""
        closed = self.refused + self.displaced
        if closed == self._reported or now < self._next_report:
            return None
        count, self._reported = closed - self._reported, closed
        self._next_report = now + REPORT_INTERVAL
        text = f"closed={count} open={len(self)}"
        if self._peers:
            busiest = max(self._peers, key=lambda address: self._peers[address].count)
            text += f" most_from={busiest or 'unix'} theirs={self._peers[busiest].count}"
        return text

    def _has_room(self, address: str, now: float, *, member: bool) -> bool:
        """Return whether there is room, evicting a silent connection if necessary."""
        bounds, peer = self.bounds, self._peers.get(address)
        if address and peer is not None:
            most = bounds.per_address
            if not member and bounds.per_stranger:
                most = min(most or bounds.per_stranger, bounds.per_stranger)
            if most and peer.count >= most and not self._clear(peer.silent, now):
                return False
        strangers = self._silent[False]
        if not member and self._strangers >= bounds.total - bounds.reserved:
            return self._clear(strangers, now)
        if len(self._holders) >= bounds.total:
            return self._clear(strangers, now) or self._clear(self._silent[True], now)
        return True

    def _clear(self, silent: dict[T, float], now: float) -> bool:
        """End the oldest of these connections, if it has been silent for long enough."""
        if not silent:
            return False
        oldest, since = next(iter(silent.items()))
        if now - since < self.bounds.grace:
            return False
        self.free(oldest)
        self.displaced += 1
        self._displace(oldest)
        return True


def network_of(ip: str) -> str:
    """Return the key for per-address limits: the IPv4 address, or the IPv6 /64 network.

    One host can use any number of addresses in its /64.
    """
    if ":" not in ip:
        return ip
    address = IPv6Address(ip)
    if address.ipv4_mapped:
        return str(address.ipv4_mapped)
    return f"{IPv6Address(int(address) >> 64 << 64)}/64"
