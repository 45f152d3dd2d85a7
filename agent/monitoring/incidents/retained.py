"""Remembers the retained events that this agent has seen. The pool keeps only the newest ones.

They have a file of their own, because a copy or a move sets them aside like the rollouts.

An agent lacks the events that were retained and replaced while it was away. With
``event_retention`` at 0, a restart loses the payloads. A listing for one member goes by its present
name and tags.
"""

from collections import Counter
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable
lazy from pathlib import Path

from agent.monitoring.incidents.ledger import RETENTION
from agent.monitoring.incidents.trial import try_reply
from gossip.retained.damage import check_date
from gossip.system.record_file import RecordFile
from gossip.wire.retained import EventSelector
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["RetainedHistory", "SeenEvent"]

MAX_EVENTS = 1024
"""Beyond this, the most frequent name loses its oldest event, so a heartbeat displaces no deployment."""


class SeenEvent(NamedTuple):
    """A retained event. It is stored as JSON, so do not rename a field or change its default.

    Attributes:
        fired_at: the Unix time of the member that retained it.
        at: the same, or the time of its arrival if that member's clock is ahead.
        payload: None if it was not stored.
    """

    name: str
    id: str
    fired_at: float
    at: float
    selector: EventSelector = EventSelector()
    is_rollout: bool = False
    payload: bytes | None = None

    @property
    def key(self) -> tuple[str, str, float]:
        """What identifies it. Two agents may each retain one rollout, and an event's ID may be reused."""
        return self.name, self.id, 0.0 if self.is_rollout else self.fired_at


class _LoadedEvent(SeenEvent):
    """An event from the file. One that would fail a listing raises `ValueError`, so it is damaged."""

    __slots__ = ()

    def __init__(self, **_fields: object) -> None:
        if self.at >= 0:  # no listing begins earlier
            check_date(self.at)
            try_reply([self.name, self.id, self.selector])


class RetainedHistory:
    """The retained events of the last `RETENTION` seconds. `now` returns the Unix time."""

    def __init__(self, now: Callable[[], float], *, stores_payloads: bool) -> None:
        self._now = now
        self._stores_payloads = stores_payloads
        self._events: dict[tuple[str, str, float], SeenEvent] = {}
        self._file = RecordFile(None, SeenEvent, self._stored)

    async def open(self, path: Path | None) -> None:
        """Load the events of earlier starts. Without a `path`, none is stored."""
        self._file = RecordFile(path, _LoadedEvent, self._stored)
        await self._file.load(self._keep)
        self._trim()
        if self._events and not self._stores_payloads:
            self._file.rewrite()  # an earlier start may have been allowed to store them

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    def since(self, start: float) -> list[SeenEvent]:
        """Return the events from a Unix time on, oldest first."""
        return sorted((one for one in self._events.values() if one.at >= start), key=_time_of)

    def payloads(self, name: str, selector: EventSelector) -> set[bytes]:
        """Return the known payloads that were retained under a name and selector."""
        same = (
            one for one in self._events.values() if one.name == name and one.selector == selector
        )
        return {one.payload for one in same if one.payload is not None}

    def note(self, events: Iterable[RetainedEvent]) -> None:
        """Add events that the pool retains now. Known ones are not listed twice."""
        now = self._now()
        added = []
        for event in events:
            seen = SeenEvent(
                event.name,
                event.id,
                event.fired_at,
                min(event.fired_at, now),
                event.selector,
                event.is_rollout,
                event.payload,
            )
            if known := self._events.get(seen.key):
                self._keep(known._replace(payload=event.payload))  # the file may have lacked it
            elif seen.at >= now - RETENTION:
                self._keep(seen)
                added.append(self._for_disk(seen))
        self._trim()
        self._file.add(added)

    def expire(self) -> None:
        """Drop what is older than `RETENTION`, also from the disk."""
        recent = self.since(self._now() - RETENTION)
        if len(recent) < len(self._events):
            self._events = {event.key: event for event in recent}
            self._file.rewrite()

    def _keep(self, event: SeenEvent) -> None:
        self._events[event.key] = event

    def _trim(self) -> None:
        if len(self._events) <= MAX_EVENTS:
            return
        counts = Counter(event.name for event in self._events.values())
        while len(self._events) > MAX_EVENTS:
            name = max(counts, key=counts.__getitem__)
            oldest = min((one for one in self._events.values() if one.name == name), key=_time_of)
            del self._events[oldest.key]
            counts[name] -= 1

    def _stored(self) -> list[SeenEvent]:
        return [self._for_disk(event) for event in self._events.values()]

    def _for_disk(self, event: SeenEvent) -> SeenEvent:
        return event if self._stores_payloads else event._replace(payload=None)


def _time_of(event: SeenEvent) -> float:
    return event.at
