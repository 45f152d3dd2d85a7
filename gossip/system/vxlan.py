"""Finds the route of the outer packet, for a packet that leaves by a VXLAN device on Linux.

Such a packet has two next hops. Suppose that member B has 10.8.0.2 in the overlay, and its machine
has 10.9.0.2. The neighbor table gives a hardware address for 10.8.0.2, often for good. The device's
forwarding table maps that to 10.9.0.2, which the kernel must resolve too. While it waits, it still
charges the packet to our socket.
"""

import socket
import struct
from ipaddress import ip_address

from gossip.system import netlink

__all__ = ["outer_route"]

_ONE = 0x1  # the flags of a request for one entry
_NEW_NEIGHBOR, _GET_NEIGHBOR = 28, 30  # these serve forwarding tables too
_ENTRY = struct.Struct("=BxxxiHBB")  # family, interface, state, flags, type
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_IP, _HARDWARE_ADDRESS, _OTHER_NAMESPACE = 1, 2, 10  # types of attributes
_BRIDGE = 7  # the family of forwarding tables, AF_BRIDGE
_OWN_TABLE = 0x2  # asks the device itself, and not a bridge above it


def outer_route(route: netlink.Route) -> netlink.Route | None:
    """Return the route to the tunnel's far end, or None if no forwarding table names one."""
    family = socket.AF_INET if len(route.next_hop) == 4 else socket.AF_INET6
    try:
        _, neighbor = _look_up(family, route.interface, _IP, route.next_hop)
        hardware = neighbor[_HARDWARE_ADDRESS]
        port, entry = _look_up(_BRIDGE, route.interface, _HARDWARE_ADDRESS, hardware)
        if port != route.interface:  # our address is on a bridge, whose port may be the tunnel
            _, entry = _look_up(_BRIDGE, port, _HARDWARE_ADDRESS, hardware)
        if _OTHER_NAMESPACE in entry:  # our routes say nothing about the outer packet
            return None
        return netlink.route_to(ip_address(entry[_IP]))
    except OSError, KeyError:  # most devices have no such table
        return None


def _look_up(family: int, interface: int, kind: int, key: bytes) -> tuple[int, dict[int, bytes]]:
    """Return the interface and the attributes of one entry. Raise `OSError` if there is none."""
    flags = _OWN_TABLE if family == _BRIDGE else 0
    request = _ENTRY.pack(family, interface, 0, flags, 0)
    request += _ATTRIBUTE.pack(_ATTRIBUTE.size + len(key), kind) + key
    request += bytes(-len(key) % 4)
    for answer in netlink.ask(_GET_NEIGHBOR, _NEW_NEIGHBOR, _ONE, request):
        return netlink.unpack(_ENTRY, answer)[1], netlink.attributes(answer[_ENTRY.size :])
    raise OSError("netlink gave no answer")
