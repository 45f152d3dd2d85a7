"""Reads user events from the log for one watch or event handler, and records its runs.

A run's range is saved before the handler starts. A range that is still open at the next start was
interrupted. It is not repeated, because the handler may have restarted the machine itself: its
events count as missed. Only an idempotent watch gets them again.
"""

from __future__ import annotations

import asyncio
import json
import logging
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple

from agent.events.cursors import Place
from agent.logs.lines import Value
from agent.model.event_filters import USER
from agent.model.watches import EVENT, POOL, HttpHandler, ScriptHandler
from agent.watches.outcomes import FAILED, RECEIVED, RUNNING, Outcomes
from gossip.consul_events import fired_event
from gossip.events import EventsMissed, UserEvent

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator, Sequence

    from agent.events.cursors import Cursor
    from agent.model.watches import Plan
    from gossip.api.event_feed import EventFeed
    from gossip.consul_events import FiredEvent
    from gossip.wire.receipt import Receipt

__all__ = ["EventReader", "Taken", "identity_of", "warn_missed"]

log = logging.getLogger(__name__)

MAX_REPEATS = 3
"""How often an idempotent watch gets an interrupted run again."""
END_DELAY = 0.05
"""Seconds until the end of a run is written. In a burst, the next run's write includes it."""
SKIP_DELAY = 1.0
"""Seconds until progress without a run is written."""
PAGE = 256
"""Entries that are read before other tasks get a turn."""


class Taken(NamedTuple):
    """An event for a handler. `position` counts the log's entries up to and including it."""

    position: int
    event: FiredEvent
    logged: UserEvent


class EventReader:
    """The events of one plan. Use it in a ``with`` block.

    A new reader starts at position `first`. One with a saved place resumes there.

    Attributes:
        wake: set when the log has new entries.
        missed: the losses since the last run. A loss of unknown size counts as 1.
        again: the events of an interrupted run that must be repeated, or None.
        delayed: events that were taken and wait for a later run, oldest first. The caller keeps
            this up to date, and finds them here again after a restart.
    """

    def __init__(self, feed: EventFeed, cursor: Cursor, plan: Plan, first: int) -> None:
        self._feed = feed
        self._cursor = cursor
        self._plan = plan
        self._name = dict(plan.query).get("name", "")
        self._position = first
        self._repeats = 0
        self.wake = asyncio.Event()
        self.missed = 0
        self.again: list[Taken] | None = None
        self.delayed: list[Taken] = []
        self._outcomes = Outcomes(first)
        self._closed_at: int | None = None
        if cursor.place is not None:
            self._resume(cursor.place)
            self._resume_outcomes()
        if self.again is None:
            cursor.save(self._place(), 0.0)

    def __enter__(self) -> EventReader:  # noqa: PYI034 - it has no subclasses
        self._feed.listeners.add(self.wake)
        return self

    def __exit__(self, *_exception: object) -> None:
        self._feed.listeners.discard(self.wake)
        self._closed_at = self.end
        if self._cursor.is_deleted and (place := self._cursor.place):
            waiting = sum(1 for _ in self._between(place.after, self.end))
            lost = place.running + place.delayed + waiting
            warn_missed(self._plan, lost, "stopped before the handler had dealt with them")

    @property
    def end(self) -> int:
        """The position of the newest entry."""
        return self._feed.position(self._feed.end) or 0

    async def take(self, until: int) -> Taken | None:
        """Return the plan's next event up to a position, and count the losses on the way."""
        feed = self._feed
        while self._position < until:
            if self._position % PAGE == PAGE - 1:
                await asyncio.sleep(0)
            (entry,) = feed.read(feed.cursor(self._position), 1)
            if isinstance(entry, UserEvent):
                self._position += 1
                if taken := self._wanted(self._position, entry):
                    if self._coalesces(entry):
                        self._outcomes.delay(taken.event.name, taken.position)
                    return taken
                continue
            self._position = feed.position(entry.cursor or "") or 0
            if isinstance(entry, EventsMissed):
                self._lose(entry.count, "this agent never got them")
            elif entry.missed:
                self._lose(entry.missed, "they expired before the handler got them")
            else:
                self._lose(1, "the log was damaged; the true count is unknown")
        return None

    def put_back(self) -> None:
        """Undo the last `take`, which must have returned an event."""
        self._position -= 1

    def rest(self) -> None:
        """Save the progress, when each taken event is handled, delayed or not for this handler."""
        self._outcomes.settled = self._position
        self._cursor.save(self._place(), SKIP_DELAY)

    def outcome_of(self, logged: UserEvent) -> Receipt:
        """Return how this handler fared with an event of the log."""
        position = self._feed.position(logged.cursor or "") or 0
        taken, closed_at = self._wanted(position, logged), self._closed_at
        if taken is None or (closed_at is not None and position > closed_at):
            return RECEIVED
        found = self._outcomes.of(
            position, taken.event.name, is_coalescable=self._coalesces(logged)
        )
        return FAILED if found == RUNNING and closed_at is not None else found

    async def run(
        self, events: Sequence[Taken], handle: Callable[[int], Awaitable[Receipt]]
    ) -> None:
        """Run the handler for some events. Every run passes here, with its range and outcome.

        `handle` gets the number of losses, and returns the handler's outcome.
        """
        cursor, missed, before = self._cursor, self.missed, self._cursor.place
        after = events[0].position - 1 if events else self._position
        begun = self._place()._replace(
            missed=missed if self._plan.idempotent else 0,
            running_after=self._feed.cursor(after),
            running=len(events),
            repeats=self._repeats,
        )
        try:
            await cursor.save_now(begun)
        except asyncio.CancelledError:
            if cursor.place is begun and before is not None:  # the handler has not started
                cursor.save(before, 0.0)
            raise
        outcome = await handle(missed)
        log.debug("run ended after=%d events=%d outcome=%s", after, len(events), outcome.state)
        self._note_outcome(events, outcome)
        self.missed, self.again, self._repeats = 0, None, 0
        cursor.save(self._place(), END_DELAY)

    def _coalesces(self, logged: UserEvent) -> bool:
        return logged.coalesce and self._plan.kind == POOL

    def _note_outcome(self, events: Sequence[Taken], outcome: Receipt) -> None:
        outcomes, names = self._outcomes, [taken.event.name for taken in events]
        outcomes.settled = self._position
        if events and self._coalesces(events[0].logged):
            is_last = all(taken.event.name != names[0] for taken in self.delayed)
            outcomes.add_coalesced(names[0], outcome, is_last=is_last)
        elif events:
            outcomes.add(events[0].position, events[-1].position, names, outcome)

    def _resume_outcomes(self) -> None:
        outcomes = self._outcomes
        outcomes.forgotten = self._position
        outcomes.settled = self.again[0].position - 1 if self.again else self._position
        for taken in self.delayed:
            outcomes.delay(taken.event.name, taken.position)

    def _place(self) -> Place:
        cursor, delayed = self._feed.cursor, self.delayed
        delayed_after = cursor(delayed[0].position - 1) if delayed else ""
        return Place(
            cursor(self._position), self.missed, delayed_after=delayed_after, delayed=len(delayed)
        )

    def _resume(self, place: Place) -> None:
        feed = self._feed
        self.missed = place.missed
        position = feed.position(place.after) if place.after else None
        if position is None:  # the older entries may have been handled
            self._position = feed.position(feed.start) or 0
            known = place.running + place.delayed
            self._lose(known or 1, "its place in the log is lost; the true count is unknown")
            return
        self._position = position
        if place.delayed_after:
            found = self._between(place.delayed_after, position)
            self.delayed = [taken for taken in found if taken.logged.coalesce]
            self._lose(place.delayed - len(self.delayed), "they expired while the agent was down")
        if not (place.running_after and (place.running or place.missed)):
            return
        if self._plan.idempotent and place.repeats < MAX_REPEATS:
            self._repeats = place.repeats + 1
            self.again = list(self._between(place.running_after, position))
            self._lose(place.running - len(self.again), "they expired while the agent was down")
        else:
            self.missed = 0  # the interrupted run was told
            self._lose(place.running, "the handler was interrupted")

    def _between(self, after: str, until: int) -> Iterator[Taken]:
        """Yield the plan's events that the log still has, from a cursor to a position."""
        start = self._feed.position(after)
        for entry in self._feed.read(after, until - start) if start is not None else ():
            position = self._feed.position(entry.cursor or "") or 0
            if isinstance(entry, UserEvent) and position <= until:
                yield from filter(None, [self._wanted(position, entry)])

    def _wanted(self, position: int, logged: UserEvent) -> Taken | None:
        event = fired_event(logged)
        if self._plan.kind == POOL:
            is_wanted = any(one.takes(USER, event.name) for one in self._plan.filters)
        else:
            is_wanted = self._name in {"", event.name}
        return Taken(position, event, logged) if is_wanted else None

    def _lose(self, count: int, reason: str) -> None:
        self.missed += max(count, 0)
        warn_missed(self._plan, count, reason)


def identity_of(plan: Plan) -> str | None:
    """Return the hash that names a plan's cursor, or None if the plan takes no user events.

    It is part of the stored format. The token is left out, so that a new one keeps the place.
    """
    if plan.kind != EVENT and not any(one.kind in {USER, "*"} for one in plan.filters):
        return None
    parts: list[object] = [plan.kind, dict(plan.query).get("name", "")]
    parts.append([(one.kind, one.name) for one in plan.filters])
    if isinstance(plan.handler, ScriptHandler):
        parts.append(plan.handler.args)
    elif isinstance(plan.handler, HttpHandler):
        parts += (plan.handler.method, plan.handler.url, sorted(plan.handler.headers))
    return blake2b(json.dumps(parts).encode(), digest_size=12).hexdigest()


def warn_missed(plan: Plan, count: int, reason: str) -> None:
    """Warn that a plan has missed events, if it has."""
    if count > 0:
        watch = Value(_describe(plan))
        log.warning("watch missed events count=%d watch=%s reason=%s", count, watch, Value(reason))


def _describe(plan: Plan) -> str:
    """Name a plan by its filter and program. Arguments and URLs may hold secrets."""
    if plan.kind == POOL:
        names = (f"{one.kind}:{one.name}" if one.name else one.kind for one in plan.filters)
        return f"event handler for {','.join(names)}"
    name = dict(plan.query).get("name")
    events = f"event {name}" if name else "all events"
    if isinstance(plan.handler, ScriptHandler):
        return f"{events} to {plan.handler.args[0]}"
    return f"{events} by HTTP" if isinstance(plan.handler, HttpHandler) else events
