"""Maps link-local IPv6 addresses to interfaces.

``fe80::1`` can be a different host on each link, so sending to it requires a zone. Members do not
advertise zones, which are only meaningful locally. We learn them from the bind address, incoming
packets, connections and user input.
"""

from typing import Any

from gossip.wire.address import plain_ip
lazy from gossip.wire.address import Address

__all__ = ["LINK_LOCAL", "Zones"]

MAX_ZONES = 4096
"""Addresses whose zone is remembered; beyond, the one learned first is forgotten."""
LINK_LOCAL = ("fe8", "fe9", "fea", "feb")
"""Prefixes of link-local addresses in canonical form."""


class Zones:
    """Zones of link-local addresses, as the numbers that sockets take.

    Attributes:
        own: the zone of our own address, for peers that were not heard yet; 0 when it has none.
    """

    def __init__(self) -> None:
        self.own = 0
        self._known: dict[str, int] = {}

    def of(self, ip: str) -> int:
        """The zone to send to an address with; 0 where none is needed or known."""
        return self._known.get(ip, self.own) if ip.startswith(LINK_LOCAL) else 0

    def member_address(self, peer: tuple[Any, ...]) -> Address:
        """Convert a socket's peer address to a member address.

        The zone is recorded and removed. An IPv4-mapped address becomes IPv4.
        """
        ip, port = peer[0], peer[1]
        if ":" not in ip:
            return ip, port
        ip = plain_ip(ip)
        if len(peer) > 3 and peer[3] and self.of(ip) != peer[3]:
            self._learn(ip, peer[3])
        return ip, port

    def with_zone(self, ip: str) -> str:
        """The address as text with its zone, for a connection to be opened to it."""
        zone = self.of(ip)
        return f"{ip}%{zone}" if zone and "%" not in ip else ip

    def _learn(self, ip: str, zone: int) -> None:
        if ip.startswith(LINK_LOCAL):
            if len(self._known) >= MAX_ZONES:
                del self._known[next(iter(self._known))]
            self._known[ip] = zone
