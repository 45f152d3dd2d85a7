"""Knows whether the store can write, so that health reports can name the disk.

    well --a write fails--> failing --a probe succeeds--> well

Only a probe ends a failure. Clients may never write again, and a small write may still fit on a disk
that is too full for most others.
"""

import asyncio
import logging
from contextlib import contextmanager
lazy from collections.abc import Awaitable, Callable, Iterator

from agent.clock import now
from agent.logs.lines import Value
from gossip.errors import GossipError
lazy from gossip.system.tasks import Tasks

__all__ = ["HANGING", "DiskHealth"]

log = logging.getLogger(__name__)

PROBE_INTERVAL = 1.0
"""Seconds between probes while writes fail."""
HANG_TIMEOUT = 5.0
"""A commit that takes this many seconds is reported."""
HANGING = "the disk of the catalog does not answer"


class DiskHealth:
    """The state of one store's storage. `probe` raises `GossipError` if it cannot write.

    Attributes:
        recoveries: how often the storage has begun to work again.
    """

    def __init__(self, probe: Callable[[], Awaitable[None]], tasks: Tasks) -> None:
        self.recoveries = 0
        self._probe = probe
        self._tasks = tasks
        self._failure = ""
        self._committing_since: float | None = None

    @property
    def problem(self) -> str:
        """Why the store cannot write now; empty if it can."""
        return HANGING if self._hangs() else self._failure

    @contextmanager
    def committing(self) -> Iterator[None]:
        """Time a commit, because a disk that hangs raises no error."""
        self._committing_since = now()
        try:
            yield
        finally:
            self.recoveries += self._hangs()
            self._committing_since = None

    def fail(self, reason: str) -> None:
        """Record a failed write, and probe until the storage works again."""
        if not self._failure:
            log.error("writes fail until the disk works again error=%s", Value(reason))
            self._tasks.keep("the recovery of the catalog", self._recover)
        self._failure = reason

    def _hangs(self) -> bool:
        return self._committing_since is not None and now() - self._committing_since > HANG_TIMEOUT

    async def _recover(self) -> None:
        while self._failure:
            await asyncio.sleep(PROBE_INTERVAL)
            try:
                await self._probe()
            except GossipError:
                continue
            self._failure = ""
        self.recoveries += 1
        log.info("the catalog can be written again")
