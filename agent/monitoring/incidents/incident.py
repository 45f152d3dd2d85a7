"""An entry of the history, as its readers get it."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

__all__ = ["Incident", "Kind"]


class Kind(StrEnum):
    """What an entry is about."""

    FAILED = "failed"
    PARTITION = "partition"
    FLAPPING = "flapping"
    DATACENTER = "datacenter"
    LEADERLESS = "leaderless"
    JOINED = "joined"
    LEFT = "left"
    RESTARTED = "restarted"
    NOT_SEEN = "not seen"

    @property
    def is_incident(self) -> bool:
        """Whether something was wrong. The other kinds are only listed."""
        return self not in {Kind.JOINED, Kind.LEFT, Kind.RESTARTED, Kind.NOT_SEEN}


@dataclass(slots=True, frozen=True)
class Incident:
    """Changes that belong together, from their start to their end. Times are Unix times.

    Attributes:
        id: the same at all agents that saw the same beginning. It never changes.
        pool: ``lan`` or ``wan``; empty for `Kind.NOT_SEEN`.
        members: sorted names. A lost datacenter has its servers; a missing leader has none.
        end: None while it lasts.
        text: one line. Like `reason` and `next`, it contains names, which are untrusted text.
    """

    id: str
    kind: Kind
    pool: str
    members: tuple[str, ...]
    start: float
    end: float | None
    text: str
    reason: str
    next: str
