"""Opens TCP connections, and tells a closed port from a firewall that rejects.

Both refuse the connection. A closed port answers with a reset and a firewall usually with an ICMP
message, which Linux puts in the socket's error queue. Elsewhere the cause stays unknown.
"""

import asyncio
import errno
import os
import socket
import sys
from typing import Any

__all__ = ["FilteredError", "PortClosedError", "connect"]


class PortClosedError(ConnectionRefusedError):
    """The connection was refused by a reset."""


class FilteredError(ConnectionRefusedError):
    """The connection was refused by an ICMP message."""


async def connect(ip: str, port: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to an IP address, which may have a zone.

    Raises:
        OSError: it failed. A refusal with a known cause is `PortClosedError` or `FilteredError`.
    """
    if sys.platform != "linux":
        return await asyncio.open_connection(ip, port)
    family, kind, protocol, _, address = socket.getaddrinfo(
        ip.encode(), port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST
    )[0]
    sock = socket.socket(family, kind, protocol)
    try:
        sock.setblocking(False)  # noqa: FBT003 - the socket module's signature
        queueing = _queue_errors(sock, enabled=True)
        if code := await _connect(sock, address):
            explained = queueing and code == errno.ECONNREFUSED
            raise (_refusal(sock) if explained else OSError)(code, os.strerror(code))
        _queue_errors(sock, enabled=False)  # or a passing ICMP error would break the connection
        return await asyncio.open_connection(sock=sock)
    except BaseException:
        sock.close()
        raise


async def _connect(sock: socket.socket, address: tuple[Any, ...]) -> int:
    """Return the error number, or 0. uvloop's `sock_connect` would drop the address's zone."""
    if (code := sock.connect_ex(address)) != errno.EINPROGRESS:
        return code
    loop, writable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(sock, writable.set)
    try:
        await writable.wait()
    finally:
        loop.remove_writer(sock)
    return sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)


def _queue_errors(sock: socket.socket, *, enabled: bool) -> bool:
    """Switch the error queue, and return whether the system has one."""
    try:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_RECVERR, enabled)  # IPv6 may carry IPv4 too
        if sock.family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVERR, enabled)
    except OSError:
        return False
    return True


def _refusal(sock: socket.socket) -> type[ConnectionRefusedError]:
    try:
        sock.recvmsg(1, 0, socket.MSG_ERRQUEUE)
    except BlockingIOError:
        return PortClosedError
    except OSError:
        return ConnectionRefusedError
    return FilteredError
