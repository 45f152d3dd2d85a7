"""Writes that happen when time runs out: the end of a session's TTL and of a lock delay.

Only the leader runs timers, and deadlines are not stored. After a restart or an election every timer
starts again in full, so neither these nor a clock jump can end a session or a lock delay early.
"""

import asyncio
import logging
from contextlib import suppress
lazy from collections.abc import Awaitable, Callable

from agent.durations import parse_duration
from agent.model.entries import SessionEntry
from agent.store.changes import Change, LockDelay, LockDelayEnded, SessionEnded, SessionRenewed
from agent.store.writes import EndLockDelay, EndSessions
from gossip.errors import GossipError
from gossip.system.tasks import Tasks

__all__ = ["ExpiryTimers"]

log = logging.getLogger(__name__)

TTL_GRACE = 2
"""A session ends after this many TTLs without a renewal, as in Consul."""
RETRY_INTERVAL = 1.0
"""Seconds between attempts while the store refuses a write, for example on a full disk."""

type Expiry = EndSessions | EndLockDelay


class ExpiryTimers:
    """Follows the committed changes, and submits each expiry with `write` when it is due."""

    def __init__(self, write: Callable[[Expiry], Awaitable[object]]) -> None:
        self._write = write
        self._durations: dict[Expiry, float] = {}
        self._running: dict[Expiry, asyncio.TimerHandle | asyncio.Task[None]] = {}
        self._is_active = False
        self._tasks = Tasks(log)

    def observe(self, change: Change) -> None:
        """Start, restart or stop the timer that a change concerns."""
        match change:
            case SessionEntry():
                self._set(EndSessions((change.id,)), TTL_GRACE * parse_duration(change.ttl or "0"))
            case SessionRenewed():
                self._restart(EndSessions((change.id,)))
            case SessionEnded():
                self._set(EndSessions((change.id,)), 0)
            case LockDelay():
                self._set(EndLockDelay(change.session), change.seconds)
            case LockDelayEnded():
                self._set(EndLockDelay(change.session), 0)

    def renew(self, session_id: str) -> bool:
        """Restart the TTL of a session. Return False if its expiry is already being written."""
        expiry = EndSessions((session_id,))
        if isinstance(self._running.get(expiry), asyncio.Task):
            return False
        self._restart(expiry)
        return True

    def switch(self, *, active: bool) -> None:
        """Start all timers in full, or stop them."""
        self._is_active = active
        for expiry in self._durations:
            self._restart(expiry)

    async def close(self) -> None:
        """Stop all timers and retries."""
        self.switch(active=False)
        await self._tasks.cancel()

    def _set(self, expiry: Expiry, seconds: float) -> None:
        self._durations.pop(expiry, None)
        if seconds:
            self._durations[expiry] = seconds
        self._restart(expiry)

    def _restart(self, expiry: Expiry) -> None:
        if running := self._running.pop(expiry, None):
            running.cancel()  # also withdraws a queued write
        if self._is_active and (seconds := self._durations.get(expiry)):
            self._running[expiry] = asyncio.get_running_loop().call_later(
                seconds, self._fire, expiry
            )

    def _fire(self, expiry: Expiry) -> None:
        self._running[expiry] = self._tasks.spawn(self._submit(expiry))

    async def _submit(self, expiry: Expiry) -> None:
        while True:  # until `observe` sees the change and cancels this task
            with suppress(GossipError):
                await self._write(expiry)
            await asyncio.sleep(RETRY_INTERVAL)
