"""Turns what a reader does with its events into the receipts of one watch or event handler."""

import logging
from collections import deque
lazy from collections.abc import Sequence

from gossip.consul_events import fired_event
from gossip.handlers.backlog import Skip
from gossip.handlers.outcomes import (
    CANNOT_START,
    EXCLUDED,
    FAILED,
    FORGOTTEN,
    INTERRUPTED,
    RECEIVED,
    RUNNING,
    failure,
    skipped_for_tags,
)
from gossip.handlers.record import MAX_RUNS, RunRecord
from gossip.handlers.selection import Taken
from gossip.system.log_values import Value
from gossip.wire.receipt import Receipt, ReceiptState
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import UserEvent
lazy from gossip.handlers.backlog import Backlog
lazy from gossip.handlers.journal import RunJournal
lazy from gossip.handlers.runner import Runner

__all__ = ["Reporter"]

log = logging.getLogger(__name__)


class Reporter:
    """Notes what became of a backlog's events in the handler's `record` and the member's `journal`."""

    def __init__(
        self, backlog: Backlog, runner: Runner, journal: RunJournal, record: RunRecord
    ) -> None:
        self._runner = runner
        self._journal = journal
        self._obstacle = ""  # why the handler did not start at its last attempt
        self._backlog = backlog
        self._record = record
        record.passed = backlog.position
        self._for_other_tags: deque[int] = deque(maxlen=MAX_RUNS)  # the positions of such events
        self._is_closed = False

    def outcome_of(self, position: int, logged: UserEvent) -> Receipt:
        """Return the handler's outcome for the event at a position."""
        backlog = self._backlog
        event = fired_event(logged)
        if not backlog.was_wanted(position, event.name):
            return RECEIVED
        taken = Taken(position, event, logged)
        found = self._record.outcome_of(taken, is_coalescable=backlog.coalesces(logged))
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
        self._obstacle = f"{CANNOT_START}: {reason}"
        self._store(events, Receipt(ReceiptState.RUNNING, stderr=self._obstacle))

    def note_interruption(self, events: Sequence[Taken]) -> None:
        """Note that a stop has cut the run of these events short."""
        self._store(events, failure(INTERRUPTED))

    def note_resume(self, to_repeat: Sequence[Taken] | None) -> None:
        """Note that the previous start took the events up to the backlog's position."""
        backlog = self._backlog
        self._record.forget(backlog.position)
        self._record.passed = to_repeat[0].position - 1 if to_repeat else backlog.position
        for taken in backlog.delayed:
            self.note_delay(taken)

    def recover(self, events: Sequence[Taken]) -> None:
        """Store which of these logged events an earlier start ran last, if their outcomes are lost."""
        latest = self._runner.options.latest
        last = {
            taken.event.name: taken
            for taken in events
            if taken.event.name not in latest or self._record.is_last_run(taken.event)
        }
        unstored = list(filter(self._record.is_unstored, last.values()))
        self._store(unstored, FORGOTTEN)
        self._record.note_run(unstored, self._runner.options)

    def note_progress(self) -> None:
        """Note that each taken event has its outcome, is delayed or is not for the handler."""
        self._record.passed = self._backlog.position

    def note_delay(self, taken: Taken) -> None:
        """Note an event that will share the outcome of the next coalesced run for its name."""
        self._record.delay(taken.event.name, taken.position)

    def note_skip(self, taken: Taken, reason: Skip) -> None:
        """Note that an event gets no run."""
        if reason is Skip.DUPLICATE:
            self._record.forget(taken.position)
            self.recover([taken])
        elif reason is Skip.OTHER_TAGS:
            self._for_other_tags.append(taken.position)
            text = "event skipped, because it is for this member's former tags name=%s"
            log.warning(text, Value(taken.event.name))
        elif reason is Skip.EXCLUDED:
            self._record.forget(taken.position, taken.event.name)
            self._store([taken], failure(EXCLUDED))
        elif reason is Skip.SUPERSEDED_WHILE_DELAYED:
            self.note_outcome([taken], self._superseded(taken.event))
        else:
            self._store([taken], self._superseded(taken.event))

    def note_repeat(self, taken: Taken, outcome: Receipt) -> None:
        """Note an event that gets no run, because it has had one in an earlier start."""
        if self._backlog.coalesces(taken.logged):  # the events that it stands for share its outcome
            self.note_outcome([taken], outcome)

    def note_outcome(self, events: Sequence[Taken], outcome: Receipt) -> None:
        """Note the final outcome of a run's events, or of events that were given up."""
        self.note_progress()
        self._store(events, outcome)
        names = [taken.event.name for taken in events]
        if events and self._backlog.coalesces(events[0].logged):
            is_last = all(taken.event.name != names[0] for taken in self._backlog.delayed)
            self._record.add_coalesced(names[0], outcome, is_last=is_last)
        elif events and not events[0].is_retained:
            self._record.add(events[0].position, events[-1].position, names, outcome)

    def close(self) -> None:
        """Note that no further run starts, so that the waiting events have failed."""
        self._is_closed = True
        self._journal.abandon(self._record.key)

    def _superseded(self, event: FiredEvent) -> Receipt:
        return Receipt(ReceiptState.SUPERSEDED, newer=self._backlog.newer_than(event))

    def _store(self, events: Sequence[Taken], outcome: Receipt) -> None:
        # An event that is taken again after a restart keeps the outcome of its run.
        events = [taken for taken in events if not self._record.earlier_run(taken)]
        self._journal.note(self._record.key, self._runner.options, events, outcome)
