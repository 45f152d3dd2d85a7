"""Coalescing: merge bursts before the application sees them, as Serf's agent does.

Only the last change per member is kept, and it is dropped if it repeats the last status delivered.
Coalescable user events keep only the highest Lamport time per name. Events are delivered after the
quiescent period passes without input, or after the coalesce period at the latest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.events import (
    Event,
    EventsMissed,
    MemberEvent,
    MemberReaped,
    MemberUpdated,
    NameConflictLost,
    QueryReceived,
    UserEvent,
)

if TYPE_CHECKING:
    from collections.abc import Callable

    from gossip.swim.timers import Timer, Timers

__all__ = ["MAX_USER_EVENTS", "Coalescer"]

MAX_USER_EVENTS = 1024
"""Number of buffered user events that forces immediate delivery."""


class Coalescer:
    """Buffers events until a burst ends.

    Args:
        period: the longest delay, seconds.
        quiescent: the quiet time after which events are delivered, seconds.
        timers: schedules both delays.
        deliver: receives the merged events.
    """

    def __init__(
        self,
        period: float,
        quiescent: float,
        timers: Timers,
        deliver: Callable[[Event | EventsMissed], None],
    ) -> None:
        self._period = period
        self._quiescent = quiescent
        self._timers = timers
        self._deliver = deliver
        self._members: dict[str, MemberEvent] = {}
        self._delivered: dict[str, type[MemberEvent]] = {}
        self._user: dict[str, list[UserEvent]] = {}
        self._user_events = 0
        self._quiet: Timer | None = None
        self._latest: Timer | None = None

    def offer(self, event: Event | EventsMissed, now: float) -> None:
        """Buffer an event, or deliver it now if it cannot be merged."""
        match event:
            case UserEvent(coalesce=True):
                self._buffer(event)
            case UserEvent() | EventsMissed() | QueryReceived() | NameConflictLost():
                self._deliver(event)
                return
            case _:
                self._members[event.member.name] = event
        self._timers.cancel(self._quiet)
        self._quiet = self._timers.call_at(now + self._quiescent, self._flush)
        if self._latest is None:
            self._latest = self._timers.call_at(now + self._period, self._flush)
        if self._user_events >= MAX_USER_EVENTS:
            self._flush(now)

    def _buffer(self, event: UserEvent) -> None:
        buffered = self._user.setdefault(event.name, [])
        if buffered and buffered[0].ltime < event.ltime:
            self._user_events -= len(buffered)
            buffered.clear()
        if not buffered or buffered[0].ltime == event.ltime:
            self._user_events += 1
            buffered.append(event)

    def _flush(self, _now: float) -> None:
        for timer in (self._quiet, self._latest):
            self._timers.cancel(timer)
        self._quiet = self._latest = None
        members, self._members = self._members, {}
        user, self._user, self._user_events = self._user, {}, 0
        for name, event in members.items():
            kind = type(event)
            if kind is MemberUpdated or self._delivered.get(name) is not kind:
                self._delivered[name] = kind
                self._deliver(event)
            if kind is MemberReaped:
                del self._delivered[name]
        for events in user.values():
            for user_event in events:
                self._deliver(user_event)
