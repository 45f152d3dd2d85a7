"""Reserve loopback ports that are free for both UDP and TCP."""

import contextlib
import random
import socket
import sys
from typing import Self
lazy from types import TracebackType

__all__ = ["GOSSIP_PORT", "HTTP_PORT", "Ports", "is_free"]

GOSSIP_PORT, HTTP_PORT = 7946, 8500
"""The ports of our agent on a node that has its own address."""
_FIRST, _LAST = 20_000, 31_999
"""Below Linux's ephemeral range (from 32,768), so outgoing connections never take these ports."""


def is_free(port: int, host: str = "127.0.0.1", *, reuse: bool = True) -> bool:
    """Whether both a UDP socket and a TCP socket can be bound to `port` now.

    With `reuse`, connections in TIME_WAIT are ignored, as by a server that sets SO_REUSEADDR.
    """
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            if reuse and kind == socket.SOCK_STREAM:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host, port))
            except OSError:
                return False
    return True


class Ports:
    """Reserves ports until `close`, whether or not a process is bound to them.

    A child binds its port some time after the port was picked, so concurrent test runs could pick
    the same one. Each port is therefore leased through a name in Linux's abstract socket namespace.
    The kernel releases the name when its owner exits.
    """

    def __init__(self) -> None:
        self._leases: list[socket.socket] = []
        self._random = random.Random()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def take(self, preferred: int | None = None) -> int:
        """Reserve a port on 127.0.0.1: `preferred` if it is free, otherwise a random one.

        A random port has no connection in TIME_WAIT, so it can be bound without SO_REUSEADDR.

        Raises:
            OSError: when none of 200 random ports is free.
        """
        if preferred and self._claim(preferred, reuse=True):
            return preferred
        for _ in range(200):
            port = self._random.randint(_FIRST, _LAST)
            if self._claim(port, reuse=False):
                return port
        raise OSError(f"no free port found between {_FIRST} and {_LAST}")

    def take_exactly(self, port: int) -> int:
        """Reserve `port`, or raise OSError if it is taken."""
        if not self._claim(port, reuse=True):
            raise OSError(f"port {port} on 127.0.0.1 is taken by another process")
        return port

    def _claim(self, port: int, *, reuse: bool) -> bool:
        if sys.platform != "linux":
            return is_free(port, reuse=reuse)
        lease = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        try:
            # The lease comes first: a probe of somebody else's port could make their bind fail.
            lease.bind(f"\0gossip-agent-port-{port}")
        except OSError:
            lease.close()
            return False
        self._leases.append(lease)
        free = is_free(port, reuse=reuse)
        if not free:
            self._leases.pop().close()
        return free

    def close(self) -> None:
        """Release all ports."""
        for lease in self._leases:
            with contextlib.suppress(OSError):
                lease.close()
        self._leases.clear()
