"""Waiting for a version number to change, as blocking queries do."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.waiters import Waiters

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["Changes"]


class Changes:
    """Wakes callers when the increasing number returned by `version` changes."""

    def __init__(self, version: Callable[[], int]) -> None:
        self._version = version
        self._seen = 0
        self._waiters: Waiters[None] = Waiters()
        self._closed = False

    async def wait(self, seen: int) -> int:
        """Wait until the version is not `seen`, or `close` is called; returns it."""
        await self._waiters.until(None, lambda: self._closed or self._version() != seen)
        return self._version()

    def check(self) -> None:
        """Wake the waiters if the version has changed since the last call."""
        if (version := self._version()) != self._seen:
            self._seen = version
            self._waiters.wake(None)

    def close(self) -> None:
        """Wake all waiters and make later waits return immediately."""
        self._closed = True
        self._waiters.wake(None)
