"""Turns what a reader does with its events into the receipts of one watch or event handler."""

from __future__ import annotations

import logging
from collections import deque
from dataclasses import replace
from typing import TYPE_CHECKING

from gossip.api.handlers.backlog import Skip
from gossip.api.handlers.outcomes import (
    FAILED,
    FORGOTTEN,
    MAX_RUNS,
    RECEIVED,
    RUNNING,
    Outcomes,
    failure,
    skipped_for_tags,
)
from gossip.consul_events import fired_event
from gossip.system.log_values import Value
from gossip.wire.receipt import Receipt, ReceiptState

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.api.handlers.backlog import Backlog
    from gossip.api.handlers.journal import RunJournal
    from gossip.api.handlers.runner import Runner
    from gossip.api.handlers.selection import Taken
    from gossip.consul_events import FiredEvent
    from gossip.events import UserEvent

__all__ = ["Reporter"]

log = logging.getLogger(__name__)


class Reporter:
    """Knows the outcome of each event of a backlog, which it only reads.

    It stores them in the member's `journal`, where `key` names the runner's handler.
    """

    def __init__(self, backlog: Backlog, runner: Runner, journal: RunJournal, key: str) -> None:
        self.key = key
        self._runner = runner
        self._journal = journal
        self._obstacle = ""  # why the handler did not start at its last attempt
        self._backlog = backlog
        self._outcomes = Outcomes(backlog.position)
        self._for_other_tags: deque[int] = deque(maxlen=MAX_RUNS)  # the positions of such events
        self._is_closed = False

    def outcome_of(self, position: int, logged: UserEvent) -> Receipt:
        """Return the handler's outcome for the event at a position."""
        backlog = self._backlog
        event = fired_event(logged)
        if not backlog.was_wanted(position, event.name):
            return RECEIVED
        found = self._outcomes.of(position, event.name, is_coalescable=backlog.coalesces(logged))
        if found is FORGOTTEN:
            return self._journal.outcome_of(event, self.key) or FORGOTTEN
        if found == RECEIVED and position in self._for_other_tags:
            return skipped_for_tags(has_them_now=backlog.has_tags_for(event))
        if found == RECEIVED and backlog.newer_than(event):
            return self._superseded(event)
        if found == RUNNING:
            return FAILED if self._is_closed else Receipt(found.state, stderr=self._obstacle)
        return found

    def note_begin(self, events: Sequence[Taken]) -> None:
        """Note that the handler is about to get these events."""
        self._obstacle = ""
        self._store(events, RUNNING)

    def note_not_started(self, events: Sequence[Taken], reason: str) -> None:
        """Note why these events, and all behind them, wait for another attempt."""
        self._obstacle = f"the handler cannot start: {reason}"
        self._store(events, Receipt(ReceiptState.RUNNING, stderr=self._obstacle))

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
        """Note that an event gets no run."""
        if reason is Skip.DUPLICATE:
            self._outcomes.forget(taken.position)
        elif reason is Skip.OTHER_TAGS:
            self._for_other_tags.append(taken.position)
            text = "event skipped, because it is for this member's former tags name=%s"
            log.warning(text, Value(taken.event.name))
        elif reason is Skip.EXCLUDED:
            self._outcomes.forget(taken.position, taken.event.name)
            self._store([taken], failure("the handler's edited filter excludes it"))
        elif reason is Skip.SUPERSEDED_WHILE_DELAYED:
            self.note_outcome([taken], self._superseded(taken.event))
        else:
            self._store([taken], self._superseded(taken.event))

    def note_outcome(self, events: Sequence[Taken], outcome: Receipt) -> None:
        """Note the final outcome of a run's events, or of events that were given up."""
        self.note_progress()
        self._store(events, outcome)
        names = [taken.event.name for taken in events]
        if events and self._backlog.coalesces(events[0].logged):
            is_last = all(taken.event.name != names[0] for taken in self._backlog.delayed)
            self._outcomes.add_coalesced(names[0], outcome, is_last=is_last)
        elif events and not events[0].is_retained:
            self._outcomes.add(events[0].position, events[-1].position, names, outcome)

    def note_copy(self, taken: Taken, original: str) -> None:
        """Give a logged event the outcome of the run that it has had under the ID `original`."""
        outcome = self._journal.outcome_of(replace(taken.event, id=original), self.key)
        outcome = outcome or self._journal.outcome_of(taken.event, self.key)
        self.note_outcome([taken], outcome or FORGOTTEN)

    def close(self) -> None:
        """Note that no further run starts, so that the waiting events have failed."""
        self._is_closed = True
        self._journal.abandon(self.key)

    def _superseded(self, event: FiredEvent) -> Receipt:
        return Receipt(ReceiptState.SUPERSEDED, newer=self._backlog.newer_than(event))

    def _store(self, events: Sequence[Taken], outcome: Receipt) -> None:
        self._journal.note(self.key, self._runner.options, events, outcome)
