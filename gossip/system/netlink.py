"""Asks Linux about its network through a netlink socket (rtnetlink(7)).

No request here needs a privilege, but a sandbox may forbid the socket. Each then raises `OSError`.
"""

from __future__ import annotations

import socket
import struct
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterator
    from ipaddress import IPv4Address, IPv6Address

__all__ = ["DUMP", "ROUTING", "Route", "ask", "attributes", "route_to"]

ROUTING = 0
"""The socket's protocol, NETLINK_ROUTE."""
DUMP = 0x301
"""The flags of a request for a whole table."""

_ONE = 0x1  # the flags of a request for one entry
_ERROR, _DONE = 2, 3
_NEW_ROUTE, _GET_ROUTE = 24, 26
_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
_ROUTE = struct.Struct("=BBBBBBBBI")  # family, lengths of the two prefixes, ..., type, flags
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_TARGET = 1
_LOCAL = 2  # type of the routes to our own addresses
_TIMEOUT = 5.0  # seconds


class Route(NamedTuple):
    """The way to one address.

    Attributes:
        is_local: the address is one of this machine's.
    """

    is_local: bool


def route_to(ip: IPv4Address | IPv6Address) -> Route:
    """Look up the route that a packet would take. Raise `OSError` if there is none."""
    family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
    request = _ROUTE.pack(family, ip.max_prefixlen, 0, 0, 0, 0, 0, 0, 0)
    request += _attribute(_TARGET, ip.packed)
    answer = _ask_one(_GET_ROUTE, _NEW_ROUTE, request)
    return Route(is_local=_ROUTE.unpack_from(answer)[7] == _LOCAL)


def ask(request: int, wanted: int, flags: int, body: bytes) -> Iterator[bytes]:
    """Send a request and yield the replies of type `wanted`."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, ROUTING) as sock:
        sock.settimeout(_TIMEOUT)
        sock.sendto(_HEADER.pack(_HEADER.size + len(body), request, flags, 1, 0) + body, (0, 0))
        while True:
            data = sock.recv(65536)
            while data:
                length, kind, _, _, _ = _HEADER.unpack_from(data)
                message = data[_HEADER.size : length]
                if kind == _DONE:
                    return
                if kind == _ERROR:
                    code = -struct.unpack_from("=i", message)[0]
                    raise OSError(code, "netlink request failed")
                if kind == wanted:
                    yield message
                data = data[_aligned(length) :]


def attributes(data: bytes) -> dict[int, bytes]:
    """Return the values of a reply's attributes by their types."""
    found = {}
    while len(data) >= _ATTRIBUTE.size:
        length, kind = _ATTRIBUTE.unpack_from(data)
        found[kind] = data[_ATTRIBUTE.size : length]
        data = data[max(_aligned(length), _ATTRIBUTE.size) :]
    return found


def _ask_one(request: int, wanted: int, body: bytes) -> bytes:
    for answer in ask(request, wanted, _ONE, body):
        return answer
    raise OSError("netlink gave no answer")


def _attribute(kind: int, value: bytes) -> bytes:
    """Encode an attribute whose length is a multiple of four, so that it needs no padding."""
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value


def _aligned(length: int) -> int:
    return (length + 3) & ~3
