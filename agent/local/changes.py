"""Local changes to services and checks that have not reached the catalog yet.

`note` records a change, and `settle` removes it once it is written. A change holds only an ID: the
syncer reads the current entry, and deregisters it if it is gone. If an entry changes again during
the write, the new change has a higher version and stays pending.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from gossip.system.waiters import Waiters

__all__ = ["Kind", "LocalChange", "LocalChanges"]

MAX_PENDING = 32768
"""Limit on pending changes, enough to replace every service and check.

Beyond it the oldest are dropped, and only a full sync finds them.
"""


class Kind(enum.Enum):
    """What a change is about."""

    SERVICE = enum.auto()
    CHECK = enum.auto()


class LocalChange(NamedTuple):
    """A changed service or check.

    Later changes have a higher `version`. `urgent` is False if only a check's output changed.
    """

    kind: Kind
    id: str
    version: int
    urgent: bool


class LocalChanges:
    """The pending changes of one agent.

    Attributes:
        version: the version of the latest change; 0 initially.
        dropped: the number of changes dropped because of `MAX_PENDING`.
    """

    def __init__(self) -> None:
        self.version = 0
        self.dropped = 0
        self._pending: dict[tuple[Kind, str], LocalChange] = {}
        self._waiters: Waiters[None] = Waiters()

    def __len__(self) -> int:
        return len(self._pending)

    def note(self, kind: Kind, item_id: str, *, urgent: bool = True) -> None:
        """Record that an entry was added, changed or removed."""
        self.version += 1
        key = (kind, item_id)
        earlier = self._pending.pop(key, None)
        urgent = urgent or (earlier is not None and earlier.urgent)
        self._pending[key] = LocalChange(kind, item_id, self.version, urgent)
        if len(self._pending) > MAX_PENDING:
            del self._pending[next(iter(self._pending))]
            self.dropped += 1
        self._waiters.wake(None)

    def pending(self) -> list[LocalChange]:
        """Return the pending changes, oldest first."""
        return list(self._pending.values())

    def settle(self, change: LocalChange) -> None:
        """Remove a written change, unless a later one has replaced it."""
        if self._pending.get((change.kind, change.id)) == change:
            del self._pending[change.kind, change.id]

    async def wait(self, version: int) -> int:
        """Wait for a change after `version`, and return the latest version."""
        await self._waiters.until(None, lambda: self.version > version)
        return self.version
