"""Host name resolution for checks.

The system resolver blocks its thread while name servers do not answer. Checks have their own thread
pool, so that a dead name server cannot starve the rest of the agent. A lookup keeps its thread after
its check has timed out, so the checks of one name share it, and `localhost` has a thread reserved.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from typing import Any, TypeAlias

from gossip.system.threads import DaemonThreads

__all__ = ["Names"]

THREADS = 32
"""Names that are looked up at once, besides `localhost`. Further ones wait and may time out."""
LOCALHOST_TIMEOUT = 0.25
"""Seconds after which `localhost` means the loopback addresses. Some systems ask DNS even for it."""
_LOCALHOST = "localhost"

_Found: TypeAlias = list[tuple[Any, ...]]


class Names:
    """The resolver of one agent's checks."""

    def __init__(self) -> None:
        self._threads = DaemonThreads(THREADS + 1, "check-names")
        self._slots = asyncio.Semaphore(THREADS)
        self._running: dict[str, asyncio.Future[_Found]] = {}

    async def resolve(self, host: str, port: int) -> _Found:
        """Return `socket.getaddrinfo` results for TCP. Raise `OSError` if the lookup fails."""
        with contextlib.suppress(OSError, UnicodeError):
            return _look_up(host, port, socket.AI_NUMERICHOST)  # never blocks
        is_local = host.lower().removesuffix(".") == _LOCALHOST
        found = await (self._localhost() if is_local else self._other(host))
        return [(*info, (ip, port, *ipv6)) for *info, (ip, _, *ipv6) in found]

    def close(self) -> None:
        """Release the threads. Idempotent."""
        self._threads.shutdown()

    async def _localhost(self) -> _Found:
        lookup = self._running.get(_LOCALHOST) or self._start(_LOCALHOST)
        await asyncio.wait([lookup], timeout=LOCALHOST_TIMEOUT)
        return lookup.result() if lookup.done() and not lookup.exception() else _look_up(None, 0)

    async def _other(self, host: str) -> _Found:
        if host not in self._running:
            await self._slots.acquire()  # unlike the executor's queue, it forgets a cancelled check
            with contextlib.ExitStack() as slot:
                slot.callback(self._slots.release)
                if host not in self._running:
                    self._start(host).add_done_callback(lambda _: self._slots.release())
                    slot.pop_all()
        lookup = self._running[host]
        await asyncio.wait([lookup])  # a timeout must not cancel it for the other checks
        try:
            return lookup.result()
        except UnicodeError:
            raise OSError(None, "not a host name") from None

    def _start(self, host: str) -> asyncio.Future[_Found]:
        lookup = asyncio.get_running_loop().run_in_executor(self._threads, _look_up, host, 0)
        self._running[host] = lookup
        # Its checks may all have timed out, and asyncio logs an error that nobody has fetched.
        lookup.add_done_callback(lambda _: self._running.pop(host).exception())
        return lookup


def _look_up(host: str | None, port: int, flags: int = 0) -> _Found:
    return socket.getaddrinfo(host, port, socket.AF_UNSPEC, socket.SOCK_STREAM, flags=flags)
