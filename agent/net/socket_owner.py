"""Asks Linux which user owns the client's end of a TCP connection (sock_diag(7)).

The kernel finds one socket by its two addresses and ports in a hash table. So a lookup takes the
same time however many sockets the machine has, unlike a search of ``/proc/net/tcp``. It sees only
the sockets of our own network namespace.
"""

import errno
import os
import socket
import struct
import sys
from contextlib import suppress
from functools import cache
from ipaddress import ip_address
from pathlib import Path
from typing import Any, NamedTuple
lazy import asyncio

from gossip.system import netlink
from gossip.wire.address import plain_ip

__all__ = ["can_tell_owners", "client_user", "is_simulated"]

_SOCK_DIAG = 4  # the netlink protocol
_BY_FAMILY = 20  # the type of the request and of its reply
_REQUEST = struct.Struct("=BBxxI")  # family, protocol, states
_ENDS = struct.Struct("!HH16s16s")  # the socket's own port, its peer's, and the two addresses
_DETAILS = struct.Struct("=Iq")  # interface, cookie
_REPLY = struct.Struct("=xB62xII")  # state, user, inode
_ALL_STATES = 0xFFFFFFFF
_ANY_COOKIE = -1
_ESTABLISHED = 1
_UNSUPPORTED = frozenset({
    errno.ENOENT,  # of a socket that exists: the kernel lacks tcp_diag
    errno.EACCES, errno.EPERM, errno.EAFNOSUPPORT,  # a sandbox forbids netlink
    errno.EPROTONOSUPPORT, errno.EOPNOTSUPP,  # an emulated kernel
})  # fmt: skip
_ALL_USERS_MAPPED = ["0", "0", "4294967295"]
_USUAL_PLACEHOLDER = 65534

type _Address = tuple[Any, ...]


class _Entry(NamedTuple):
    state: int
    user: int
    inode: int


@cache
def can_tell_owners() -> bool:
    """Whether this system has the lookup. It is tried once, on a socket of our own.

    Other errors, such as a lack of descriptors, do not show that the lookup is missing.
    """
    if sys.platform != "linux":
        return False
    try:
        probe = socket.create_server(("127.0.0.1", 0))
    except OSError:
        return True
    with probe:
        try:
            _look_up(probe.getsockname(), probe.getsockname())
        except OSError as error:
            return error.errno not in _UNSUPPORTED
    return True


def is_simulated(transport: asyncio.BaseTransport) -> bool:
    """Whether an open connection has no socket in the kernel, as in virtual time."""
    if transport.is_closing():
        return False
    try:
        os.fstat(transport.get_extra_info("socket").fileno())
    except OSError as error:
        return error.errno == errno.EBADF
    return False


def client_user(transport: asyncio.BaseTransport) -> int | None:
    """Return the ID of the user who owns the other end of an accepted connection; None if unknown.

    Both ends must be open. Linux reports a socket that its program has closed as root's. And after
    a reset, another program's connection may have taken the same addresses and ports.
    """
    if transport.is_closing():
        return None
    try:
        client = _find(transport.get_extra_info("peername"), transport.get_extra_info("sockname"))
        # Our end comes second: if it is still open now, it was open during the lookup.
        own = transport.get_extra_info("socket").getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
        is_open = client.state == own[0] == _ESTABLISHED and client.inode != 0
        return client.user if is_open and not _is_placeholder(client.user) else None
    except OSError:
        return None


def _find(own: _Address, peer: _Address) -> _Entry:
    """Like `_look_up`, but also find a socket that is bound to a device, as by ``curl --interface``."""
    with suppress(FileNotFoundError):
        return _look_up(own, peer)
    for interface, _ in socket.if_nameindex():
        with suppress(FileNotFoundError):
            return _look_up(own, peer, interface)
    raise FileNotFoundError


def _look_up(own: _Address, peer: _Address, interface: int = 0) -> _Entry:
    """Return the socket with these ends, or else one that listens at `own`. Raise `OSError`.

    An IPv6 socket with mapped addresses is found by their IPv4 forms.
    """
    own_ip, peer_ip = (ip_address(plain_ip(address[0])) for address in (own, peer))
    family = socket.AF_INET if own_ip.version == 4 else socket.AF_INET6
    zones = [
        *own[3:],
        *peer[3:],
        interface,
    ]  # a link-local address binds its socket to an interface
    request = (
        _REQUEST.pack(family, socket.IPPROTO_TCP, _ALL_STATES)
        + _ENDS.pack(own[1], peer[1], own_ip.packed, peer_ip.packed)
        + _DETAILS.pack(max(zones), _ANY_COOKIE)
    )
    reply = netlink.ask_one(_BY_FAMILY, _BY_FAMILY, request, protocol=_SOCK_DIAG)
    return _Entry(*netlink.unpack(_REPLY, reply))


def _is_placeholder(user: int) -> bool:
    """Whether an ID stands for all the users that our user namespace cannot name."""
    if user == 0:
        return False
    try:
        if Path("/proc/self/uid_map").read_text("ascii").split() == _ALL_USERS_MAPPED:
            return False
    except FileNotFoundError:  # the kernel has no user namespaces
        return False
    try:
        return user == int(Path("/proc/sys/kernel/overflowuid").read_text("ascii"))
    except FileNotFoundError:  # systemd's ProcSubset hides the setting
        return user == _USUAL_PLACEHOLDER
