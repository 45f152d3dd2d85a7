"""Turns what a reader does with its events into the receipts of one watch or event handler."""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.api.handlers.backlog import Skip
from gossip.api.handlers.outcomes import FAILED, RECEIVED, RUNNING, SUPERSEDED, Outcomes
from gossip.consul_events import fired_event

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.api.handlers.backlog import Backlog
    from gossip.api.handlers.selection import Taken
    from gossip.events import UserEvent
    from gossip.wire.receipt import Receipt

__all__ = ["Reporter"]


class Reporter:
    """Knows the outcome of each event of a backlog, which it only reads."""

    def __init__(self, backlog: Backlog) -> None:
        self._backlog = backlog
        self._outcomes = Outcomes(backlog.position)
        self._is_closed = False

    def outcome_of(self, position: int, logged: UserEvent) -> Receipt:
        """Return the handler's outcome for the event at a position."""
        backlog = self._backlog
        event = fired_event(logged)
        if not backlog.was_wanted(position, event.name):
            return RECEIVED
        found = self._outcomes.of(position, event.name, is_coalescable=backlog.coalesces(logged))
        if found == RECEIVED and backlog.is_superseded(event):
            return SUPERSEDED
        return FAILED if found == RUNNING and self._is_closed else found

    def note_resume(self, to_repeat: Sequence[Taken] | None) -> None:
        """Note that the previous start took the events up to the backlog's position."""
        backlog = self._backlog
        self._outcomes.forget(backlog.position)
        self._outcomes.passed = to_repeat[0].position - 1 if to_repeat else backlog.position
        for taken in backlog.delayed:
            self.note_delay(taken)

    def note_progress(self) -> None:
        """Note that each taken event has its outcome, is delayed or is not for the handler."""
        self._outcomes.passed = self._backlog.position

    def note_delay(self, taken: Taken) -> None:
        """Note an event that will share the outcome of the next coalesced run for its name."""
        self._outcomes.delay(taken.event.name, taken.position)

    def note_skip(self, taken: Taken, reason: Skip) -> None:
        """Note that an event gets no run. `outcome_of` recognizes `Skip.SUPERSEDED` by itself."""
        if reason is Skip.DUPLICATE:
            self._outcomes.forget(taken.position)
        elif reason is Skip.EXCLUDED:
            self._outcomes.forget(taken.position, taken.event.name)
        elif reason is Skip.SUPERSEDED_WHILE_DELAYED:
            self.note_outcome([taken], SUPERSEDED)

    def note_outcome(self, events: Sequence[Taken], outcome: Receipt) -> None:
        """Note the final outcome of a run's events, or of events that were given up."""
        self.note_progress()
        names = [taken.event.name for taken in events]
        if events and self._backlog.coalesces(events[0].logged):
            is_last = all(taken.event.name != names[0] for taken in self._backlog.delayed)
            self._outcomes.add_coalesced(names[0], outcome, is_last=is_last)
        elif events:
            self._outcomes.add(events[0].position, events[-1].position, names, outcome)

    def close(self) -> None:
        """Note that no further run starts, so that the waiting events have failed."""
        self._is_closed = True
