"""Finds the socket of the agent that runs as a service, for a command without an address.

``gossip init -root-only`` and ``-ci`` close the default address to clients without a token. Root
and the agent's user can open the socket instead.

A socket's path crosses network namespaces, but 127.0.0.1 does not. A command that somebody has
isolated with ``unshare -n`` means the agent in its own namespace, even if that is not running yet.
"""

import os
import socket

from agent.commands.support.client import DEFAULT_PORT, ApiError, Client

__all__ = ["default_address"]

PATH = "/var/lib/gossip-agent/http.sock"
TIMEOUT = 5.0
"""Seconds for the service's answer. Without an answer, the default address stays."""
SOCKET_TABLE = "/proc/net/unix"
"""Linux lists the sockets of the reader's network namespace here."""
_LISTENING = b"00010000"
"""The table's column ``Flags`` for a listening socket."""


def default_address(*, has_token: bool) -> tuple[str, str]:
    """Return the socket's address or "" for the default one, and a remark for a failed connection.

    The socket only leads to the agent that the default address leads to, and a token keeps its
    route.
    """
    if has_token or not os.access(PATH, os.W_OK):
        return "", ""
    address = f"unix://{PATH}"
    try:
        if _is_in_another_namespace():
            remark = (
                f"the service runs in another network namespace; -http-addr={address} reaches it"
            )
            return "", remark
        own = Client(address).get("/v1/agent/self", timeout=TIMEOUT).json()
        listeners = own["DebugConfig"]["HTTPAddrs"] or []
    except OSError, ApiError, KeyError, TypeError:  # such as the socket of a killed agent
        return "", ""
    if not _has_default_address(listeners):
        return "", ""
    return address, ""


def _is_in_another_namespace() -> bool:
    """Whether our network namespace is known to lack the listener. Raise `OSError` if none answers.

    The peer's ``/proc/PID/ns/net`` would not do: root cannot read it without capabilities, or from
    another user or PID namespace.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
        sock.settimeout(TIMEOUT)
        sock.connect(PATH)
        bound_path = os.fsencode(sock.getpeername())  # the table has it as the agent spelled it
        rows = _socket_table()
    if not rows:  # a table that works has at least our own connection
        return False
    # The agent's end of our connection has the path too, and belongs to our namespace.
    return not any(row[3:4] == [_LISTENING] and row[7:] == [bound_path] for row in rows)


def _socket_table() -> list[list[bytes]]:
    """Return the rows without the heading, or none on a system that does not show them."""
    try:
        with open(SOCKET_TABLE, "rb") as table:  # noqa: PTH123 - `pathlib` slows the start
            return [line.rstrip(b"\n").split(maxsplit=7) for line in table][1:]
    except OSError:
        return []


def _has_default_address(listeners: list[str]) -> bool:
    if listeners == [f"tcp://[::]:{DEFAULT_PORT}"]:  # alone, it takes IPv4 too
        return True
    return any(f"tcp://{ip}:{DEFAULT_PORT}" in listeners for ip in ("127.0.0.1", "0.0.0.0"))  # noqa: S104 - nothing is bound here
