"""Host name resolution for checks.

The system resolver blocks its thread while name servers do not answer. Checks have their own thread
pool, so that a dead name server cannot starve the rest of the agent.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

__all__ = ["Names"]

THREADS = 4
"""Limit on concurrent lookups. Further lookups wait and may time out."""


class Names:
    """The resolver of one agent's checks."""

    def __init__(self) -> None:
        self._threads: ThreadPoolExecutor | None = None

    async def resolve(
        self, host: str, port: int, family: int = socket.AF_UNSPEC
    ) -> list[tuple[Any, ...]]:
        """Return `socket.getaddrinfo` results for TCP. Raise `OSError` if the lookup fails."""
        with contextlib.suppress(OSError, UnicodeError):
            return _look_up(host, port, family, socket.AI_NUMERICHOST)  # never blocks
        if self._threads is None:
            self._threads = ThreadPoolExecutor(THREADS, "check-names")
        try:
            return await asyncio.get_running_loop().run_in_executor(
                self._threads, _look_up, host, port, family
            )
        except UnicodeError:
            raise OSError(None, "not a host name") from None

    def close(self) -> None:
        """Cancel queued lookups and release the threads. Idempotent."""
        if self._threads is not None:
            self._threads.shutdown(wait=False, cancel_futures=True)


def _look_up(host: str, port: int, family: int, flags: int = 0) -> list[tuple[Any, ...]]:
    return socket.getaddrinfo(host, port, family, socket.SOCK_STREAM, flags=flags)
