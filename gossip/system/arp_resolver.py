"""Resolves the hardware addresses of neighbors ahead of a packet, on Linux.

The kernel starts ARP or neighbor discovery only when it has a packet to send, unless the caller has
a privilege. It charges that packet to its socket until the answer comes. So we let it send a TCP SYN
to the member's gossip port, from a socket that we close at once. Firewalls pass that port, and the
program behind it sees nothing, because the handshake is never completed.
"""

import socket
import struct
import sys
from ipaddress import ip_address

from gossip.system import netlink, vxlan
lazy from gossip.system.zones import Zones
lazy from gossip.wire.address import Address

__all__ = ["ArpResolver"]

MAX_WITHOUT_ENTRY = 4096
"""Next hops that are remembered as needing no resolution; beyond, all are forgotten."""
_NO_ENTRY, _INCOMPLETE, _FAILED = 0, 0x1, 0x20  # states in the neighbor table


class ArpResolver:
    """Resolves the neighbors of a socket that is bound to `ip`."""

    def __init__(self, ip: str, zones: Zones) -> None:
        self._ip = ip_address(ip.partition("%")[0])
        self._zones = zones
        self._without_entry: set[netlink.Route] = set()

    def resolve(self, address: Address) -> bool:
        """Start resolving the next hop if necessary. Return False while its answer is outstanding.

        Return True if that cannot be known, so that the kernel gets the packet.
        """
        if sys.platform != "linux":
            return True
        try:
            return self._state(address) != _INCOMPLETE
        except OSError:  # there is no route, or a sandbox forbids netlink
            return True

    def _state(self, address: Address) -> int:
        ip = ip_address(address[0])
        has_source = self._ip.version == ip.version and not self._ip.is_unspecified
        source = self._ip if has_source else None
        zone = self._zones.of(address[0])
        route = netlink.route_to(ip, source, zone)
        if route.is_local:
            return _NO_ENTRY
        state = _next_hop_state(route)
        if state not in {_NO_ENTRY, _FAILED}:
            self._without_entry.discard(route)
            return state
        if route in self._without_entry:
            return state
        _send_syn(address, str(source or ""), zone)
        state = _next_hop_state(route)
        if state in {_NO_ENTRY, _FAILED}:
            # The link has no hardware addresses, as in a VPN, or the SYN took another way.
            # Another SYN would be as useless.
            if len(self._without_entry) >= MAX_WITHOUT_ENTRY:
                self._without_entry.clear()
            self._without_entry.add(route)
        return state


def _next_hop_state(route: netlink.Route) -> int:
    """Return the next hop's state. Once that is resolved, a tunnel's outer next hop counts."""
    state = netlink.neighbor_state(route)
    if state in {_NO_ENTRY, _INCOMPLETE, _FAILED}:
        return state
    outer = vxlan.outer_route(route)
    return state if outer is None else netlink.neighbor_state(outer)


def _send_syn(address: Address, source: str, zone: int) -> None:
    is_ipv6 = ":" in address[0]
    scope = (0, zone) if is_ipv6 else ()
    with socket.socket(socket.AF_INET6 if is_ipv6 else socket.AF_INET) as sock:
        sock.setblocking(False)  # noqa: FBT003 - the socket module's signature
        # On a bridge, the answer comes before `connect` returns. Delay its ACK, and end with a reset.
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        if source:
            sock.bind((source, 0, *scope))
        sock.connect_ex((*address, *scope))
