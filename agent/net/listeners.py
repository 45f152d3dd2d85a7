"""Listening sockets: TCP with small kernel buffers, and Unix with owner-only access."""

import asyncio
import os
import socket
lazy from collections.abc import Callable
lazy from pathlib import Path

from gossip.system.machine import machine_of
from gossip.system.sockets import ACCEPTS, closed_on_error

__all__ = ["listen_tcp", "listen_unix", "remove_socket", "serve"]

BACKLOG = 16_384
"""The listen backlog, which the kernel lowers to ``net.core.somaxconn``. All watches of a failed
server reconnect at once, and a full backlog would delay other requests by seconds."""
SEND_BUFFER = 64 * 1024
"""The kernel's send buffer in bytes. It is small so that we notice clients that stop reading."""


def listen_tcp(ip: str, port: int, *, v6_only: bool = False) -> socket.socket:
    """Listen on a TCP address; see `gossip.system.sockets.bound_socket`. Port 0 picks a free port.

    Raises:
        OSError: binding failed. The message names the address.
    """
    sock = machine_of().bind(socket.SOCK_STREAM, ip, port, v6_only=v6_only)
    try:
        sock.listen(BACKLOG)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SEND_BUFFER)
    except BaseException:
        sock.close()
        raise
    return sock


def listen_unix(path: Path) -> socket.socket:
    """Listen on a Unix socket with mode 0600, replacing a stale one. May raise `OSError`."""
    remove_socket(path)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    mask = os.umask(0o177)  # a later chmod would leave the socket briefly open to others
    try:
        sock.bind(str(path))
        sock.listen(BACKLOG)
    except BaseException:
        sock.close()
        raise
    finally:
        os.umask(mask)
    return sock


async def serve(
    protocol: Callable[[], asyncio.BaseProtocol], sock: socket.socket
) -> asyncio.Server:
    """Accept the connections of a listening socket, TCP or Unix; each gets a new protocol."""
    loop = asyncio.get_running_loop()
    with closed_on_error(sock):
        if sock.family == socket.AF_UNIX:
            server = await loop.create_unix_server(protocol, sock=sock, backlog=ACCEPTS)
        else:
            server = await loop.create_server(protocol, sock=sock, backlog=ACCEPTS)
        sock.listen(BACKLOG)
    return server


def remove_socket(path: Path) -> None:
    """Remove the file at `path` if it is a socket."""
    # Hides errors: nothing is removed then, and the next bind reports the error.
    if path.is_socket():
        path.unlink()
