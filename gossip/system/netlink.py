"""Asks Linux about its network through a netlink socket (rtnetlink(7)).

No request here needs a privilege, but a sandbox may forbid the socket. Each then raises `OSError`.
So does a malformed reply, which an emulated kernel may give.
"""

import socket
import struct
from typing import Any, NamedTuple
lazy from collections.abc import Iterator
lazy from ipaddress import IPv4Address, IPv6Address

__all__ = [
    "DUMP",
    "ROUTING",
    "Route",
    "ask",
    "ask_one",
    "attributes",
    "neighbor_state",
    "route_to",
    "unpack",
]

ROUTING = 0
"""The socket's protocol, NETLINK_ROUTE."""
DUMP = 0x301
"""The flags of a request for a whole table."""

_ONE = 0x1  # the flags of a request for one entry
_ERROR, _DONE = 2, 3
_NEW_ROUTE, _GET_ROUTE = 24, 26
_NEW_NEIGHBOR, _GET_NEIGHBOR = 28, 30
_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
_ROUTE = struct.Struct("=BBBBBBBBI")  # family, lengths of the two prefixes, ..., type, flags
_NEIGHBOR = struct.Struct("=BxxxiHBB")  # family, interface, state, flags, type
_INDEX = struct.Struct("=i")  # of an interface
_ERROR_CODE = struct.Struct("=i")  # negative
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_TARGET, _SOURCE, _INTERFACE, _GATEWAY, _VIA = 1, 2, 4, 5, 18  # types of attributes
_LOCAL = 2  # type of the routes to our own addresses
_TIMEOUT = 5.0  # seconds


class Route(NamedTuple):
    """The way to one address.

    Attributes:
        is_local: the address is one of this machine's.
        interface: the index of the interface by which packets leave.
        next_hop: the packed address of the gateway, or without one the address itself.
    """

    is_local: bool
    interface: int
    next_hop: bytes


def route_to(
    ip: IPv4Address | IPv6Address, source: IPv4Address | IPv6Address | None = None, zone: int = 0
) -> Route:
    """Look up the route that a packet would take. Raise `OSError` if there is none.

    Args:
        ip: the packet's destination.
        source: its source, by which a rule may choose another table.
        zone: the interface of a link-local destination.
    """
    source_length = 0
    details = _attribute(_TARGET, ip.packed)
    if source is not None:
        source_length = source.max_prefixlen
        details += _attribute(_SOURCE, source.packed)
    if zone:
        details += _attribute(_INTERFACE, _INDEX.pack(zone))
    request = _ROUTE.pack(_family(ip.packed), ip.max_prefixlen, source_length, 0, 0, 0, 0, 0, 0)
    answer = ask_one(_GET_ROUTE, _NEW_ROUTE, request + details)
    found = attributes(answer[_ROUTE.size :])
    via = found.get(_VIA, b"")[2:]  # a gateway of the other family, after that family's number
    return Route(
        is_local=unpack(_ROUTE, answer)[7] == _LOCAL,
        interface=unpack(_INDEX, found[_INTERFACE])[0] if _INTERFACE in found else 0,
        next_hop=found.get(_GATEWAY) or via or ip.packed,
    )


def neighbor_state(route: Route) -> int:
    """Return the NUD flags of the next hop's entry in the neighbor table; 0 if it has none.

    Linux before 5.0 cannot look up one entry, and raises `OSError`.
    """
    request = _NEIGHBOR.pack(_family(route.next_hop), route.interface, 0, 0, 0)
    request += _attribute(_TARGET, route.next_hop)
    try:
        answer = ask_one(_GET_NEIGHBOR, _NEW_NEIGHBOR, request)
    except FileNotFoundError:
        return 0
    state: int = unpack(_NEIGHBOR, answer)[2]
    return state


def ask(
    request: int, wanted: int, flags: int, body: bytes, protocol: int = ROUTING
) -> Iterator[bytes]:
    """Send a request and yield the replies of type `wanted`."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as sock:
        sock.settimeout(_TIMEOUT)
        sock.sendto(_HEADER.pack(_HEADER.size + len(body), request, flags, 1, 0) + body, (0, 0))
        while True:
            for kind, message in _messages(sock.recv(65536)):
                if kind == _DONE:
                    return
                if kind == _ERROR:
                    raise OSError(-unpack(_ERROR_CODE, message)[0], "netlink request failed")
                if kind == wanted:
                    yield message


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and body of each message in a datagram, which must have at least one."""
    while True:
        length, kind, _, _, _ = unpack(_HEADER, data)
        if not _HEADER.size <= length <= len(data):
            raise OSError(f"netlink gave a message of length {length} in {len(data)} bytes")
        yield kind, data[_HEADER.size : length]
        data = data[_aligned(length) :]
        if not data:
            return


def unpack(layout: struct.Struct, data: bytes) -> tuple[Any, ...]:
    """Return the fields at the start of a reply. Raise `OSError` if it is too short."""
    if len(data) < layout.size:
        raise OSError(f"netlink gave {len(data)} bytes instead of {layout.size}")
    return layout.unpack_from(data)


def attributes(data: bytes) -> dict[int, bytes]:
    """Return the values of a reply's attributes by their types."""
    found = {}
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        found[kind] = data[_ATTRIBUTE.size : length]
        data = data[max(_aligned(length), _ATTRIBUTE.size) :]
    return found


def ask_one(request: int, wanted: int, body: bytes, protocol: int = ROUTING) -> bytes:
    """Request one entry, and return the reply of type `wanted`."""
    for answer in ask(request, wanted, _ONE, body, protocol):
        return answer
    raise OSError("netlink gave no answer")


def _family(packed: bytes) -> int:
    return socket.AF_INET if len(packed) == 4 else socket.AF_INET6


def _attribute(kind: int, value: bytes) -> bytes:
    """Encode an attribute whose length is a multiple of four, so that it needs no padding."""
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value


def _aligned(length: int) -> int:
    return (length + 3) & ~3
