"""Decides which event of a name is the latest, so that all members choose the same one.

The higher Lamport time wins, and among equal times the higher ID. Neither depends on the stamp or on
the order of arrival: the ID of a plain Serf event derives from its time, name and payload.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from collections.abc import Iterable

    from gossip.consul_events import FiredEvent

__all__ = ["Latest", "StoredLatest"]

StoredLatest: TypeAlias = tuple[tuple[str, int, str], ...]
"""For each name: its hash, and the Lamport time and ID of its latest event. This is a stored format."""


class Latest:
    """The latest event of each name that one handler has run or is going to run."""

    def __init__(self, stored: StoredLatest = ()) -> None:
        self._ranks = {key: (ltime, ident) for key, ltime, ident in stored}

    def note(self, event: FiredEvent) -> None:
        """Note an event that waits for the handler. Noting it again changes nothing."""
        if not self.supersedes(event):
            self._ranks[_key(event.name)] = _rank(event)

    def supersedes(self, event: FiredEvent) -> bool:
        """Whether a newer event of this name was noted, so that the handler must skip this one."""
        latest = self._ranks.get(_key(event.name))
        return latest is not None and latest > _rank(event)

    def forget_from(self, ltime: int) -> bool:
        """Forget the events from a Lamport time on. Return whether there were any."""
        before = self._ranks
        self._ranks = {key: rank for key, rank in before.items() if rank[0] < ltime}
        return self._ranks != before

    def stored(self, names: Iterable[str]) -> StoredLatest:
        """Return what the next start must know about these names."""
        return tuple((key, *self._ranks[key]) for key in map(_key, names) if key in self._ranks)


def _rank(event: FiredEvent) -> tuple[int, str]:
    return event.ltime, event.id


def _key(name: str) -> str:
    return blake2b(name.encode("utf-8", "surrogatepass"), digest_size=8).hexdigest()
