"""Reads user events from the log for one watch or event handler, and records its runs.

The reader's place is saved just before the handler gets its input, and names the events of that
run. A run that the place still names at the next start was interrupted. It is not repeated, because
the handler may have restarted the machine itself: its events count as missed. Only an idempotent
watch gets them again.

The events of a handler that did not start are put back, and are taken again after a pause.
"""

from __future__ import annotations

import asyncio
import logging
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

from gossip.api.handlers.arrivals import Arrivals
from gossip.api.handlers.cursors import Place
from gossip.api.handlers.lookahead import Lookahead
from gossip.api.handlers.marks import is_marked, marked, unmarked_count
from gossip.api.handlers.outcomes import FAILED, RECEIVED, RUNNING, SUPERSEDED, Outcomes, failure
from gossip.api.handlers.runner import NotStartedError
from gossip.api.handlers.selection import Selection
from gossip.consul_events import fired_event
from gossip.events import EventsMissed, Gap, UserEvent
from gossip.system.log_values import Value

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from gossip.api.handlers.cursors import Cursor
    from gossip.api.handlers.marks import Marks
    from gossip.api.handlers.runner import Runner
    from gossip.api.handlers.selection import Accepts, Taken
    from gossip.api.view import PoolView
    from gossip.wire.receipt import Receipt

    Begin: TypeAlias = Callable[[], Awaitable[None]]
    """Must be awaited just before a handler gets its input."""

__all__ = ["EventReader", "warn_missed"]

log = logging.getLogger(__name__)

MAX_REPEATS = 3
"""How often an idempotent watch gets an interrupted run again."""
END_DELAY = 0.05
"""Seconds until the end of a run is written. In a burst, the next run's write includes it."""
SKIP_DELAY = 1.0
"""Seconds until progress without a run is written."""
PAGE = 256
"""Entries that are read before other tasks get a turn."""


class EventReader:
    """The events of one runner's handler, until `close`.

    A new reader starts at position `first`. One with a saved place resumes there.
    `accepts` is as for `Selection`.

    Attributes:
        wake: set when the log has new entries, and after an edit.
        missed: the losses since the last run. A loss of unknown size counts as 1.
        again: the events of an interrupted run that must be repeated, or None.
        delayed: events that were taken and wait to be coalesced, oldest first. The caller keeps
            this up to date, and finds them here again after a restart.
    """

    def __init__(
        self,
        cluster: PoolView,
        cursor: Cursor,
        runner: Runner,
        first: int,
        accepts: Accepts | None = None,
    ) -> None:
        self._cluster, self._feed = cluster, cluster.feed
        self._cursor = cursor
        self._runner = runner
        self._selection = Selection(self._feed, runner.terms.names, accepts)
        self._position = first
        self._repeats = 0
        # Set while a handler has its input. Its `missed` counts the losses reported to that run.
        self._begun: Place | None = None
        self._is_attempting = False
        self._marks: Marks = cursor.place.marks if cursor.place else ()
        self._old_marks = dict(self._marks)  # of the events handled before this start
        self._harmless_gap = -1  # the position of a gap that is no loss; see `Place.is_ahead`
        self.wake = Arrivals(lambda: self.end)
        self.missed = 0
        self.again: list[Taken] | None = None
        self.delayed: list[Taken] = []
        self._outcomes = Outcomes(first)
        self._last: int | None = None  # see `stop_at_end`
        self._is_closed = False
        self._ahead = Lookahead(cluster, runner, cursor.place, first)
        if cursor.place is not None:
            self._resume(cursor.place)
            self._resume_outcomes()
        if self.again is None:
            cursor.save(self._place(), 0.0)
        self._feed.listen(self.wake)
        runner.on_edit.append(self._follow_edit)

    def stop_at_end(self) -> None:
        """Note that the entries from now on are not for this handler."""
        if self._last is None:
            self._last = self.end

    def close(self) -> None:
        """End after the last run. Without a stored cursor, what is unfinished is missed."""
        self._feed.unlisten(self.wake)
        self._is_closed = True
        self.stop_at_end()
        if (place := self._cursor.place) is None:
            return
        if self._cursor.is_deleted:
            lost = place.running + place.delayed + len(self._waiting())
            self._lose(lost, "stopped before the handler had dealt with them")
        elif "event_log_errors" in self._cluster.stats() and not self._waiting():
            self._cursor.save(place._replace(is_ahead=True), 0.0)

    @property
    def end(self) -> int:
        """The position of the newest entry."""
        return self._feed.position(self._feed.end) or 0

    @property
    def waiting_since(self) -> float | None:
        """The loop's time at which the oldest event arrived that has not been taken, if any."""
        waiting = self.again or self._waiting()
        return self.wake.time_of(waiting[0].position) if waiting else None

    async def take(
        self, until: int, *, past_losses: bool = True, may_skip: bool = True
    ) -> Taken | None:
        """Return the handler's next event up to a position, and count the losses on the way.

        The events of one run must have no loss between them, because they may be put back.
        With `may_skip`, superseded events are passed over.
        """
        feed = self._feed
        while self._position < until:
            if self._position % PAGE == PAGE - 1:
                await asyncio.sleep(0)
            (entry,) = feed.read(feed.cursor(self._position), 1)
            if isinstance(entry, UserEvent):
                taken = self._selection.wanted(self._position + 1, entry)
                if taken and may_skip and not await self._prepare(taken):
                    continue
                self._position += 1
                if not taken:
                    continue
                if self._old_marks and is_marked(self._old_marks, entry):
                    self._outcomes.forget(self._position)
                    continue
                if may_skip and self._ahead.skips(taken):
                    self._repeats = 0 if past_losses else self._repeats  # they were this event's
                    continue
                if self._coalesces(entry):
                    self._outcomes.delay(taken.event.name, taken.position)
                    self._marks = marked(self._marks, [entry])  # it may never get a run
                return taken
            if not past_losses:
                break
            self._position = feed.position(entry.cursor or "") or 0
            self._count_loss(entry)
        return None

    async def take_delayed(self) -> Taken | None:
        """Remove and return the oldest delayed event that is not superseded."""
        while self.delayed:
            if await self._prepare(self.delayed[0]):
                if not self._ahead.skips(taken := self.delayed.pop(0)):
                    return taken
                self._note_outcome([taken], SUPERSEDED)
        return None

    async def _prepare(self, taken: Taken) -> bool:
        """Return whether an event can be judged. If not, look again: an edit may have come."""
        if taken.event.name not in self._runner.terms.latest:
            return True
        return await self._ahead.prepare(taken, self._selection, self.wake.time_of(taken.position))

    def put_back(self) -> None:
        """Undo the last `take`, which must have returned an event."""
        self._position -= 1

    def rest(self) -> None:
        """Save the progress, when each taken event is handled, delayed or not for this handler."""
        self._outcomes.passed = self._position
        self.again = None
        self._cursor.save(self._place(), SKIP_DELAY)
        if not self.delayed:
            self.wake.forget(self._position)

    def outcome_of(self, logged: UserEvent) -> Receipt:
        """Return this handler's outcome for a logged event."""
        position, name = self._feed.position(logged.cursor or "") or 0, fired_event(logged).name
        is_late = self._last is not None and position > self._last
        if is_late or not self._selection.was_wanted(position, name):
            return RECEIVED
        found = self._outcomes.of(position, name, is_coalescable=self._coalesces(logged))
        if found == RECEIVED and self._ahead.latest.supersedes(fired_event(logged)):
            return SUPERSEDED
        return FAILED if found == RUNNING and self._is_closed else found

    # Runs

    async def run(
        self, events: Sequence[Taken], handle: Callable[[int, Begin], Awaitable[Receipt]]
    ) -> None:
        """Make one attempt to run the handler for some events, and record its outcome.

        `handle` gets the number of losses, and returns the handler's outcome. If the handler does
        not start, this returns after a pause, and the caller takes the events again.
        """
        runner, missed, marks = self._runner, self.missed, self._marks
        since = self.wake.time_of(events[0].position if events else self.end + 1)
        if events or not runner.holdup.age:
            runner.holdup.hold(since)
        self.again, self._is_attempting = None, True
        try:
            outcome = await runner.run(
                partial(handle, missed, partial(self._begin, events, missed))
            )
        except NotStartedError as error:
            self._begun, self._marks, self._is_attempting = None, marks, False
            await self._retry(events, error)
            return
        except asyncio.CancelledError:
            if self._begun is None:
                self._put_back(events)
            raise
        self._is_attempting = False
        if outcome is not None:
            self._finish(events, outcome, missed)
        elif self._begun is None:
            self._put_back(events)
        elif runner.is_stopping:
            await asyncio.Event().wait()  # until cancelled; the next start finds the run unfinished
        elif runner.terms.idempotent and self._repeats < MAX_REPEATS:
            self._begun, self._marks, self._repeats = None, marks, self._repeats + 1
            self._put_back(events)
        else:
            self._lose(len(events), "the handler was interrupted")
            self._finish(events, failure("interrupted by a stop or reload"), missed)

    async def _begin(self, events: Sequence[Taken], missed: int) -> None:
        after = self._feed.cursor(events[0].position - 1 if events else self._position)
        marks, reported = self._marks, 0 if self._runner.terms.idempotent else missed
        self._begun = Place("", reported, after, len(events), self._repeats)
        if not self._runner.terms.idempotent:
            self._marks = marked(marks, (taken.logged for taken in events))
        try:
            await self._cursor.save_now(self._place())
        except asyncio.CancelledError:
            self._begun, self._marks = None, marks
            raise

    def _finish(self, events: Sequence[Taken], outcome: Receipt, missed: int) -> None:
        log.debug(
            "run ended at=%d events=%d outcome=%s", self._position, len(events), outcome.state
        )
        self._note_outcome(events, outcome)
        self._marks = marked(self._marks, (taken.logged for taken in events))
        self.missed, self._repeats, self._begun = self.missed - missed, 0, None
        self._cursor.save(self._place(), END_DELAY)

    async def _retry(self, events: Sequence[Taken], error: NotStartedError) -> None:
        """Give up the events that have expired. Put the others back, and pause."""
        now, retention = asyncio.get_running_loop().time(), self._cluster.config.event_retention
        left = [self.wake.time_of(taken.position) + retention - now for taken in events]
        expired = sum(seconds <= 0 for seconds in left)
        self._lose(expired, "they expired while the handler could not be started or reached")
        self._marks = marked(self._marks, (taken.logged for taken in events[:expired]))
        self._put_back(events[expired:])
        self._note_outcome(events[:expired], failure(f"never started: {error.reason}"))
        if expired < len(events):
            await self._runner.pause(left[expired])
        elif self._runner.terms.idempotent and self.missed:  # it runs for a loss alone
            await self._runner.pause()

    def _put_back(self, events: Sequence[Taken]) -> None:
        """Let the events of a run be taken again, and save that they have had no run."""
        if events and not self._coalesces(events[0].logged):
            self._position = events[0].position - 1
        else:
            self.delayed[:0] = filter(self._is_wanted, events)
        self._drop_unwanted(events)
        self.again = None
        self._cursor.save(self._place(), 0.0)

    def _coalesces(self, logged: UserEvent) -> bool:
        return logged.coalesce and self._runner.terms.coalesces

    def _note_outcome(self, events: Sequence[Taken], outcome: Receipt) -> None:
        outcomes, names = self._outcomes, [taken.event.name for taken in events]
        outcomes.passed = self._position
        if events and self._coalesces(events[0].logged):
            is_last = all(taken.event.name != names[0] for taken in self.delayed)
            outcomes.add_coalesced(names[0], outcome, is_last=is_last)
        elif events:
            outcomes.add(events[0].position, events[-1].position, names, outcome)

    # Edits

    def _follow_edit(self) -> None:
        if self.again is not None:
            self._put_back(self.again)
        self._select(self._runner.terms.names, self.end)
        self._ahead.rewind()
        if not self._is_attempting:  # else the place has passed events that may be put back
            self._cursor.save(self._place(), 0.0)
        self.wake.set()

    def _select(self, names: tuple[str, ...], until: int) -> None:
        """Change the filter after a position, and count the waiting events that it excludes."""
        if names != self._selection.names:
            waiting = [*self.delayed, *self._waiting(until)]
            self._selection.change(names, until)
            self.delayed[:] = filter(self._is_wanted, self.delayed)
            self._drop_unwanted(waiting)

    def _is_wanted(self, taken: Taken) -> bool:
        return self._selection.wanted(taken.position, taken.logged) is not None

    def _drop_unwanted(self, waiting: Sequence[Taken]) -> None:
        events = [taken for taken in waiting if not self._is_wanted(taken)]
        self._lose(len(events), "its edited filter excludes them")
        for taken in events:
            self._outcomes.forget(taken.position, taken.event.name)

    # The place

    def _place(self) -> Place:
        cursor, delayed, begun = self._feed.cursor, self.delayed, self._begun or Place("")
        return begun._replace(
            after=cursor(self._position),
            missed=self.missed - begun.missed,  # those were reported to the run
            delayed_after=cursor(delayed[0].position - 1) if delayed else "",
            delayed=len(delayed),
            traits=self._runner.terms.traits,
            names=self._selection.names,
            marks=self._marks,
            latest=self._ahead.latest.stored(self._runner.terms.latest),
        )

    def _resume(self, place: Place) -> None:
        feed = self._feed
        self.missed, start = place.missed, feed.position(feed.start) or 0
        self._harmless_gap = start if place.is_ahead else -1
        position = feed.position(place.after) if place.after else None
        if position is None:  # the older entries may have been handled
            self._position = start
            known = place.running + place.delayed
            reason = "its place in the log is lost; the true count is unknown"
            self._lose(known or int(not place.is_ahead), reason)
            return
        names, self._position = self._selection.names, position
        self._selection = Selection(feed, place.names or names, self._selection.accepts)
        if place.delayed_after:
            found = self._selection.between(place.delayed_after, position)
            self.delayed = [taken for taken in found if taken.logged.coalesce]
            self._lose(place.delayed - len(self.delayed), "they expired while the agent was down")
        self._select(names, start)
        if not (place.running_after and (place.running or place.missed)):
            return
        if self._runner.terms.idempotent and place.repeats < MAX_REPEATS:
            self._repeats = place.repeats + 1
            self.again = list(self._selection.between(place.running_after, position))
            self._lose(place.running - len(self.again), "they expired while the agent was down")
            if self.again and self._runner.terms.latest:  # a newer event may overtake it
                self._put_back(self.again)
        else:
            self.missed -= place.missed if place.repeats else 0  # they were reported already
            self._lose(place.running, "the handler was interrupted")

    def _resume_outcomes(self) -> None:
        outcomes = self._outcomes
        outcomes.forget(self._position)
        outcomes.passed = self.again[0].position - 1 if self.again else self._position
        for taken in self.delayed:
            outcomes.delay(taken.event.name, taken.position)

    # The log

    def _waiting(self, until: int | None = None) -> list[Taken]:
        """Return the handler's events that have not been taken."""
        until = next(one for one in (until, self._last, self.end) if one is not None)
        found = self._selection.between(self._feed.cursor(self._position), until)
        return [taken for taken in found if not is_marked(self._old_marks, taken.logged)]

    def _count_loss(self, entry: EventsMissed | Gap) -> None:
        if isinstance(entry, EventsMissed):
            self._lose(unmarked_count(self._old_marks, entry), "this agent never got them")
        elif entry.missed:
            self._lose(entry.missed, "they expired before the handler got them")
        elif self._position != self._harmless_gap:
            self._lose(1, "the log was damaged; the true count is unknown")

    def _lose(self, count: int, reason: str) -> None:
        self.missed += max(count, 0)
        warn_missed(self._runner.terms.description, count, reason)


def warn_missed(watch: str, count: int, reason: str) -> None:
    """Warn that the described handler has missed events, if it has."""
    if count > 0:
        log.warning(
            "watch missed events count=%d watch=%s reason=%s", count, Value(watch), Value(reason)
        )
