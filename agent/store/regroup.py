"""Keeps concurrent clients in one round of shared work: a commit, or a quorum read.

If a round starts the moment the previous one ends, the clients that were just answered miss it.
They split into groups that take turns, and every request waits for two rounds. A short pause lets
them return first, like PostgreSQL's ``commit_delay``.
"""

from gossip.system.waiters import Waiters

__all__ = ["Regroup"]

MAX_PAUSE = 0.01
"""Seconds. A pause also never lasts longer than the round before it."""


class Regroup:
    """The pause between two rounds."""

    def __init__(self) -> None:
        self._missing = 0
        self._complete: Waiters[None] = Waiters()

    def arrive(self) -> None:
        """Count a new request."""
        self._missing -= 1
        if not self._missing:
            self._complete.wake(None)

    async def pause(self, expected: int, round_seconds: float) -> None:
        """Wait briefly for `expected` new requests. A single one is not worth a wait."""
        if expected > 1:
            self._missing = expected
            await self._complete.until(
                None, lambda: self._missing <= 0, min(round_seconds, MAX_PAUSE)
            )
