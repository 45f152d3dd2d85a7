"""Writes that happen when time runs out: the end of a session's TTL and of a lock delay.

Deadlines are not stored. After a restart every timer starts again with its full duration, so neither a
restart nor a jump of the wall clock can end a session or a lock delay early.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING, TypeAlias

from agent.store.writes import EndLockDelay, EndSessions
from gossip.errors import GossipError
from gossip.tasks import Tasks

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

__all__ = ["Timers"]

log = logging.getLogger(__name__)

RETRY_INTERVAL = 1.0
"""Seconds between attempts while the store refuses a write, for example because the disk is full."""

Expiry: TypeAlias = EndSessions | EndLockDelay


class Timers:
    """Runs each scheduled write when it is due, and retries it until the store accepts it."""

    def __init__(self, write: Callable[[Expiry], Awaitable[object]]) -> None:
        self._write = write
        self._pending: dict[Expiry, asyncio.TimerHandle] = {}
        self._tasks = Tasks(log)

    def __contains__(self, write: Expiry) -> bool:
        """Whether a write is scheduled and not yet due."""
        return write in self._pending

    def schedule(self, write: Expiry, seconds: float) -> None:
        """Start or restart the timer of a write."""
        self.cancel(write)
        self._pending[write] = asyncio.get_running_loop().call_later(seconds, self._fire, write)

    def cancel(self, write: Expiry) -> None:
        """Stop the timer of a write, if it has one."""
        if (handle := self._pending.pop(write, None)) is not None:
            handle.cancel()

    async def close(self) -> None:
        """Stop all timers and retries."""
        for write in list(self._pending):
            self.cancel(write)
        await self._tasks.cancel()

    def _fire(self, write: Expiry) -> None:
        del self._pending[write]
        self._tasks.spawn(self._run(write))

    async def _run(self, write: Expiry) -> None:
        while True:
            try:
                await self._write(write)
            except GossipError:
                await asyncio.sleep(RETRY_INTERVAL)
            else:
                return
