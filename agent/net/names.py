"""Host name resolution for checks.

The system resolver blocks its thread while name servers do not answer. Checks have their own thread
pool, so that a dead name server cannot starve the rest of the agent. A lookup keeps its thread after
its check has timed out, so one name has at most two, and `localhost` has a thread reserved.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from functools import partial
from typing import Any, TypeAlias

from gossip.system.threads import DaemonThreads

__all__ = ["Names"]

THREADS = 32
"""Lookups at once, besides that of `localhost`. Further ones wait and may time out."""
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
        self._stalled: dict[str, asyncio.Future[_Found]] = {}  # no further check waits for these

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
        try:
            await asyncio.wait([lookup])  # a timeout must not cancel it for the other checks
            return lookup.result()
        except asyncio.CancelledError:
            # One lost packet stalls a lookup for seconds, and must not fail the next runs too.
            if host not in self._stalled and self._running.get(host) is lookup:
                self._stalled[host] = self._running.pop(host)
            raise
        except UnicodeError:
            raise OSError(None, "not a host name") from None

    def _start(self, host: str) -> asyncio.Future[_Found]:
        lookup = asyncio.get_running_loop().run_in_executor(self._threads, _look_up, host, 0)
        self._running[host] = lookup
        lookup.add_done_callback(partial(self._forget, host))
        return lookup

    def _forget(self, host: str, lookup: asyncio.Future[_Found]) -> None:
        table = self._stalled if self._stalled.get(host) is lookup else self._running
        del table[host]
        lookup.exception()  # its checks may have timed out, and asyncio logs an unfetched error


def _look_up(host: str | None, port: int, flags: int = 0) -> _Found:
    return socket.getaddrinfo(host, port, socket.AF_UNSPEC, socket.SOCK_STREAM, flags=flags)
