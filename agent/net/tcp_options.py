"""Socket options that decide what becomes of a TCP connection whose path has failed."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress

__all__ = ["drop_unsent_at_close", "notice_dead_peer"]

KEEPALIVE = {
    "TCP_KEEPIDLE": 8,
    "TCP_KEEPINTVL": 1,
    "TCP_KEEPCNT": 22,
    # In milliseconds. The kernel sends no probes while the request itself is unacknowledged.
    "TCP_USER_TIMEOUT": 30_000,
}
"""By name, because only Linux has them all."""


def drop_unsent_at_close(sock: socket.socket) -> None:
    """Make a close reset the connection. Otherwise the kernel resends its data for minutes."""
    with suppress(OSError):  # the connection has ended, which its next use reports
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def notice_dead_peer(sock: socket.socket) -> None:
    """End the connection once the peer's kernel has been silent for 30 s.

    A cut of just over 20 s can swallow all probes, so this suits only requests that can be repeated.
    """
    with suppress(OSError):  # as above
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in KEEPALIVE.items():
            if hasattr(socket, name):
                sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
