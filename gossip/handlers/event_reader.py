"""Takes the user events of one watch or event handler from its backlog, and records its runs.

    IDLE, REPEAT_DUE --run--> STARTING --_begin--> RUNNING --_finish--> IDLE
    STARTING, RUNNING --_put_back: no input was given, or the run may be repeated--> IDLE
    RUNNING --a stop cuts it short--> INTERRUPTED
    RUNNING, INTERRUPTED --the next start--> IDLE, or REPEAT_DUE for an idempotent watch
    REPEAT_DUE --_put_back: an edit, or a newer event may overtake the run--> IDLE
    STARTING, RUNNING --an exception: put back, or finished as failed--> IDLE

Invariants:

* Each event for the handler runs, is superseded, coalesced or inherited, or is counted as missed.
* It runs at most once, because the handler may have restarted the machine itself. So a run is saved
  before the handler gets its input. Only an idempotent watch gets an interrupted run again.
* The position is not saved while STARTING, because it has passed events that may be put back.
* A retained event is taken only when the log has no waiting event of its name. It is not in the log,
  so it cannot expire, and needs no put-back: it stays due until it has had a run.

Example: the log has events 1 and 2. The handler's URL refuses the connection, so 1 is put back.
After a backoff it connects, "after 1, 1 running" is saved, and the handler reboots the machine.
The next start finds that run and counts 1 as missed. It runs 2, and reports one loss to that run.
"""

import asyncio
import logging
from enum import Enum, auto
from functools import partial
from math import inf
lazy from collections.abc import Awaitable, Callable, Iterable, Sequence

from gossip.handlers.backlog import Backlog, Skip
from gossip.handlers.catch_up import CatchUp
from gossip.handlers.inheritance import Legacy
from gossip.handlers.outcomes import INTERRUPTED, NEVER_STARTED, RECEIVED, failure
from gossip.handlers.reporter import Reporter
from gossip.handlers.runner import NotStartedError
from gossip.handlers.selection import takes
from gossip.serf.coalesce import MAX_USER_EVENTS
from gossip.system.log_values import Value
from gossip.system.tasks import is_cancelled
lazy from gossip.consul_events import Service
lazy from gossip.events import UserEvent
lazy from gossip.handlers.cursors import ProgressFile, ReaderState
lazy from gossip.handlers.journal import RunJournal
lazy from gossip.handlers.runner import Runner
lazy from gossip.handlers.selection import Accepts, Taken
lazy from gossip.retained.retained_events import RetainedEvents
lazy from gossip.serf.event_log.latest import Rank
lazy from gossip.view.view import PoolView
lazy from gossip.wire.receipt import Receipt

type Begin = Callable[[], Awaitable[None]]
"""Must be awaited just before a handler gets its input."""

__all__ = ["EventReader", "warn_missed"]

log = logging.getLogger(__name__)

MAX_REPEATS = 3
"""How often an idempotent watch gets an interrupted run again."""
END_DELAY = 0.05
"""Seconds until the end of a run is written. In a burst, the next run's write includes it."""
SKIP_DELAY = 1.0
"""Seconds until progress without a run is written."""


class RunState(Enum):
    """Where a reader is in its current run."""

    IDLE = auto()
    REPEAT_DUE = auto()  # the next run must get `EventReader.to_repeat`
    STARTING = auto()  # the handler does not have its input yet
    RUNNING = auto()  # it may have its input, and the saved state names the run
    INTERRUPTED = auto()  # final; the saved state keeps naming the run for the next start


class EventReader:
    """The events of one runner's handler, until `close`.

    A new reader starts at position `first`. One with a saved state resumes there.
    `accepts` is as for `Selection`, and `retained_events` and `services` are as for `CatchUp`.

    Attributes:
        wake: set when the log has new entries, and after an edit.
        missed: the losses since the last run. A loss of unknown size counts as 1.
        heirs: the readers that were added when this one was removed.
        lost: the positions of removed handlers' events that `missed` has counted.
    """

    def __init__(
        self,
        cluster: PoolView,
        file: ProgressFile,
        runner: Runner,
        first: int,
        *,
        journal: RunJournal,
        retained_events: RetainedEvents,
        services: Callable[[], Iterable[Service]],
        accepts: Accepts | None = None,
    ) -> None:
        saved = file.state
        self._cluster = cluster
        self._feed = cluster.feed
        self._file = file
        self._runner = runner
        self._record = journal.record_for(file)
        self._record.resume(runner.options)
        self._catch_up = CatchUp(cluster, retained_events, runner, self._record, services)
        self._backlog = Backlog(
            cluster,
            runner,
            saved,
            first,
            record=self._record,
            catch_up=self._catch_up,
            accepts=accepts,
            on_loss=self._lose,
        )
        self._reporter = Reporter(self._backlog, runner, journal, self._record)
        self._run_state = RunState.IDLE
        self._to_repeat: list[Taken] = []
        self._handed_out: list[Taken] = []  # taken for a run that has not been attempted yet
        self._attempted: Sequence[Taken] = ()  # the events of the last attempt
        self._inherited: dict[int, Taken] = {}  # by position; an heir runs these
        self._last_attempt: Sequence[Taken] = ()  # one that had begun at the removal
        self._unrecorded: tuple[Sequence[Taken], Receipt] | None = None  # a run that has ended
        self._repeats = 0  # how often the current run has been repeated
        self._journal = journal
        self._catch_ups = saved.catch_ups if saved else 0
        self.wake = self._backlog.arrivals
        self.missed = 0
        self.heirs: list[EventReader] = []
        self.lost: set[int] = set()
        if saved is not None:
            self._resume(saved)
        if self._run_state is RunState.IDLE:
            self._save(0.0)
        self._feed.listen(self.wake)
        retained_events.listeners.append(self.wake)
        journal.readers.append(self)
        runner.on_edit.append(self._follow_edit)

    def stop_at_end(self) -> None:
        """Note that the entries from now on are not for this handler."""
        self._backlog.stop_at_end()

    def legacy(self) -> Legacy:
        """Return what the handler leaves behind, once it has been told to stop."""
        backlog = self._backlog
        pending = [*backlog.delayed, *self._handed_out]
        if self._run_state is RunState.STARTING:
            pending += self._attempted
        state = self._idle_state()
        if self._run_state is RunState.RUNNING:
            self._last_attempt = self._attempted
            state = state._replace(missed=0)  # that run is told
        positions = {taken.position for taken in pending if not taken.is_retained}
        interrupted = self.to_repeat or ()
        return Legacy(
            state, backlog.selection, self._record, backlog.position, positions, interrupted
        )

    def hand_over(self, events: Sequence[Taken]) -> None:
        """Leave waiting events to an heir. This reader neither begins them nor answers for them."""
        self._inherited.update((taken.position, taken) for taken in events)
        self._journal.withdraw(self._record.key, events)

    def close(self) -> None:
        """End after the last run. Without a progress file, what is unfinished is missed."""
        self._feed.unlisten(self.wake)
        if self in self._journal.readers:
            self._journal.readers.remove(self)
            self._catch_up.retained_events.listeners.remove(self.wake)
        self._journal.withdraw(self._record.key, self._inherited.values())
        self._reporter.close()
        self.stop_at_end()
        if (saved := self._file.state) is None:
            return
        if self._file.is_deleted:
            running = 0 if self._runner.has_left_thread else saved.running
            left = self._left_behind()
            self._lose(running + len(left), "stopped before the handler had dealt with them")
            self._tell_heirs(left)
        elif "event_log_errors" in self._cluster.stats() and not self._backlog.unread():
            self._file.save(saved._replace(is_ahead=True), 0.0)

    def _left_behind(self) -> list[Taken]:
        waiting = (*self._backlog.delayed, *self._backlog.unread())
        return [taken for taken in waiting if taken.position not in self._inherited]

    def _tell_heirs(self, left: Sequence[Taken]) -> None:
        """Count the attempt that had begun at the removal as missed, unless it was completed."""
        positions = {taken.position for taken in left}
        for taken in _logged(self._last_attempt):
            if self._run_state is RunState.INTERRUPTED or taken.position in positions:
                for heir in self.heirs:
                    heir.note_lost(taken)

    def note_lost(self, taken: Taken) -> None:
        """Count an event that a removed handler did not finish, if this one takes its name."""
        if takes(self._runner.options.names, taken.event.name) and taken.position not in self.lost:
            self.lost.add(taken.position)
            self.missed += 1
            self.wake.set()

    @property
    def end(self) -> int:
        """The position of the newest entry."""
        return self._backlog.end

    @property
    def to_repeat(self) -> list[Taken] | None:
        """The events of an interrupted run that must be repeated, or None."""
        return self._to_repeat if self._run_state is RunState.REPEAT_DUE else None

    @property
    def must_flush(self) -> bool:
        """Whether so many events are delayed that they must run before more are taken."""
        return len(self._backlog.delayed) >= MAX_USER_EVENTS

    @property
    def waiting_since(self) -> float | None:
        """The loop's time at which the oldest event arrived that has not been taken, if any."""
        waiting = self.to_repeat or self._backlog.unread()
        return self.wake.time_of(waiting[0].position) if waiting else None

    def count_waiting(self) -> int:
        """Return the number of events that wait, apart from those of the current run."""
        return len(self._left_behind()) + len(self.to_repeat or ())

    def outcome_of(self, logged: UserEvent) -> Receipt:
        """Return this handler's outcome for a logged event."""
        position = self._feed.position(logged.cursor or "") or 0
        if position in self._inherited:
            return RECEIVED
        return self._reporter.outcome_of(position, logged)

    def may_be_running(self, logged: UserEvent) -> bool:
        """Whether a run has begun that may include a logged event, and has no outcome."""
        is_taken = (self._feed.position(logged.cursor or "") or 0) <= self._backlog.position
        return is_taken and self._run_state in {RunState.RUNNING, RunState.INTERRUPTED}

    def is_behind(self, name: str) -> bool:
        """Whether the handler has yet to finish the retained event of a name."""
        return self._catch_up.lacks(name) is not None

    def last_rank(self, name: str) -> Rank:
        """Return the rank of the handler's last run of a name."""
        return self._record.last_rank(name)

    def has_waiting(self, name: str) -> bool:
        """Whether a logged event of this name waits for the handler, or may be about to run."""
        return self._run_state is RunState.STARTING or self._backlog.has_waiting(name)

    def has_loss(self, name: str) -> bool:
        """Whether the handler takes events of this name, and has yet to be told of a loss."""
        names = self._runner.options.names
        return self.missed > 0 and (name in names or "" in names)

    # Between runs

    def recover(self) -> None:
        """Complete what an exception has cut short. A loop calls this whenever it starts.

        Otherwise a taken event would get no run, and a retained one a second run.
        """
        self._record_run()
        if events := self._handed_out:
            self._handed_out = []
            self._put_back(events)

    async def take(
        self, until: int, *, past_losses: bool = True, may_skip: bool = True
    ) -> Taken | None:
        """Return the next event to run, up to a position, and count the losses on the way.

        Events to coalesce are kept for `take_delayed`; at `must_flush`, this returns None early.
        Only a run's first event may lie `past_losses`, which a put-back would count twice.
        With `may_skip`, superseded events are passed over, and retained ones follow the log's.
        """
        while found := await self._backlog.take(until, past_losses=past_losses, may_skip=may_skip):
            taken = found.taken
            if found.skip is not None:
                self._reporter.note_skip(taken, found.skip)
                if found.skip is Skip.SUPERSEDED and past_losses:
                    self._repeats = 0  # they were this event's
            elif self._backlog.coalesces(taken.logged):
                self._backlog.delay(taken)
                self._reporter.note_delay(taken)
                self._record.note_had([taken])  # it may never get a run
                if self.must_flush:
                    return None
            elif self._hands_out(taken):
                return taken
        return await self._take_retained() if may_skip and past_losses else None

    async def _take_retained(self) -> Taken | None:
        if self._runner.options.latest and self._catch_up.retained_events.table.digest:
            await self._runner.wait_for_predecessors()  # their last runs may leave nothing to do
        due = self._catch_up.due(self._backlog.position)
        return next((one for one in due if not self._backlog.has_waiting(one.event.name)), None)

    def _hands_out(self, taken: Taken) -> bool:
        """Whether an event needs a run. If so, remember it for `recover`."""
        self._handed_out.append(taken)
        if self._passes_copy(taken):
            self._handed_out.pop()
            return False
        return True

    def _passes_copy(self, taken: Taken) -> bool:
        """Pass over an event that has run in an earlier start, or as the retained one."""
        if earlier := self._record.earlier_run(taken):
            self._record.note_had([taken])
            self._reporter.note_repeat(taken, earlier.receipt)
            if earlier.stderr == INTERRUPTED:
                self._lose(1, "the handler was interrupted")
            return True
        outcome = self._catch_up.outcome_of_copy(taken.event)
        if outcome is not None:
            self._reporter.note_outcome([taken], outcome)
        return outcome is not None

    async def take_delayed(self) -> Taken | None:
        """Remove and return the oldest delayed event that is not superseded."""
        while found := await self._backlog.take_delayed():
            if found.skip is not None:
                self._reporter.note_skip(found.taken, found.skip)
            elif self._hands_out(found.taken):
                return found.taken
        return None

    def undo_take(self, taken: Taken) -> None:
        """Undo the last `take`, which has returned this event."""
        if not taken.is_retained:
            self._backlog.undo_take()
            del self._handed_out[-1:]

    def save_progress(self) -> None:
        """Save the position, when each taken event is handled, delayed or not for this handler."""
        self._run_state = RunState.IDLE
        self._handed_out = []
        self._reporter.note_progress()
        self._save(SKIP_DELAY)
        if not self._backlog.delayed:
            self.wake.forget(self._backlog.position)

    # Runs

    async def run(
        self, events: Sequence[Taken], handle: Callable[[int, Begin], Awaitable[Receipt]]
    ) -> None:
        """Make one attempt to run the handler for some events, and record its outcome.

        `handle` gets the number of losses, and returns the handler's outcome. If the handler does
        not start, this returns after a backoff, and the caller takes the events again.
        """
        runner = self._runner
        missed = self.missed
        logged = _logged(events)
        if logged or not runner.holdup.age:
            runner.holdup.hold(self.wake.time_of(logged[0].position if logged else self.end + 1))
        self._run_state = RunState.STARTING
        self._attempted = events
        self._to_repeat = []
        self._handed_out = []

        async def attempt() -> Receipt:
            try:
                return await handle(missed, partial(self._begin, events, missed))
            finally:
                self._journal.activity.end(self._record.key, asyncio.get_running_loop().time())

        try:
            outcome = await runner.run(attempt)
        except NotStartedError as error:
            await self._retry(events, error)
            return
        except Exception, asyncio.CancelledError:
            if self._run_state is RunState.STARTING:
                self._put_back(events)
            elif is_cancelled():
                self._interrupt(events)
            else:
                self._finish(events, failure("interrupted by an internal error"), missed)
            raise
        if outcome is not None:
            self._finish(events, outcome, missed)
        else:
            await self._handle_interruption(events, missed)

    async def _handle_interruption(self, events: Sequence[Taken], missed: int) -> None:
        """Deal with an attempt that an edit or a stop has cut short."""
        if self._run_state is RunState.STARTING:
            self._put_back(events)
        elif self._runner.is_stopping:
            self._interrupt(events)
            await asyncio.Event().wait()  # until cancelled
        elif self._runner.options.idempotent and self._repeats < MAX_REPEATS:
            self._repeats += 1
            self._put_back(events)
        else:
            self._lose(len(events), "the handler was interrupted")
            self._finish(events, failure("interrupted by a stop or reload"), missed)

    async def _retry(self, events: Sequence[Taken], error: NotStartedError) -> None:
        """Give up the events that have expired. Put the others back, and back off."""
        now = asyncio.get_running_loop().time()
        retention = self._cluster.config.event_retention
        left = [
            inf if taken.is_retained else self.wake.time_of(taken.position) + retention - now
            for taken in events
        ]
        expired = sum(seconds <= 0 for seconds in left)
        self._lose(expired, "they expired while the handler could not be started or reached")
        self._record.note_had(events[:expired])
        self._reporter.note_not_started(events[expired:], error.reason)
        self._put_back(events[expired:])
        self._reporter.note_outcome(events[:expired], failure(f"{NEVER_STARTED}: {error.reason}"))
        self._catch_up.retained_events.recheck()  # other handlers may have taken the attempt for a run
        if expired < len(events):
            await self._runner.pause(left[expired])
        elif self.missed and (self._runner.options.idempotent or not events):
            # The next attempt is for the loss alone.
            await self._runner.pause()

    # Transitions

    async def _begin(self, events: Sequence[Taken], missed: int) -> None:
        """Save that the handler gets these events and this number of losses."""
        if any(taken.position in self._inherited for taken in _logged(events)):
            raise NotStartedError("another handler has inherited the event")
        self._run_state = RunState.RUNNING
        self._reporter.note_begin(events)
        self._journal.activity.begin(self._record.key, [taken.event.name for taken in events])
        logged = _logged(events)
        repeats = self._repeats
        if events and not logged:
            self._backlog.note_retained(events[0].event)
            repeats = self._catch_ups
        after = logged[0].position - 1 if logged else self._backlog.position
        state = self._idle_state()._replace(
            running_after=self._feed.cursor(after),
            running=len(logged),
            floors=self._backlog.floors_after(after),
            repeats=self._repeats,
            catch_ups=self._catch_ups + len(events) - len(logged),
        )
        if not self._runner.options.idempotent or repeats >= MAX_REPEATS:
            state = state._replace(
                ran=self._record.ran_with(events, self._runner.options), catch_ups=0
            )
        if not self._runner.options.idempotent:  # it gets neither again after a kill
            marks = self._record.marks_with(events)
            state = state._replace(missed=self.missed - missed, high_water_marks=marks)
        is_latest = any(taken.event.name in self._runner.options.latest for taken in events)
        try:
            await self._file.save_now(state)
            if is_latest:
                await self._journal.wait_for_disk()  # the run's beginning is synced
        except asyncio.CancelledError:
            self._run_state = RunState.STARTING
            self._reporter.note_not_started(events, "a stop or reload came first")
            raise

    def _finish(self, events: Sequence[Taken], outcome: Receipt, missed: int) -> None:
        """End a run, to which `missed` losses were reported."""
        position = self._backlog.position
        log.debug("run ended at=%d events=%d outcome=%s", position, len(events), outcome.state)
        self._run_state = RunState.IDLE
        self.missed -= missed
        self._repeats = 0
        self._unrecorded = events, outcome
        self._record_run()

    def _record_run(self) -> None:
        if self._unrecorded is None:
            return
        events, outcome = self._unrecorded
        self._reporter.note_outcome(events, outcome)
        if events:
            self._record.note_run(events, self._runner.options)
            self._catch_ups = 0
        self._unrecorded = None
        self._save(END_DELAY)

    def _interrupt(self, events: Sequence[Taken]) -> None:
        """End a run that a stop has cut short. The saved state keeps naming it."""
        self._run_state = RunState.INTERRUPTED
        self._reporter.note_interruption(events)

    def _put_back(self, events: Sequence[Taken]) -> None:
        """Let the events of a run be taken again, and save that they have had no run."""
        self._run_state = RunState.IDLE
        self._exclude(self._backlog.put_back(_logged(events)))
        self._save(0.0)

    def _lose(self, count: int, reason: str) -> None:
        self.missed += max(count, 0)
        warn_missed(self._runner.options.description, count, reason)

    # Edits

    def _follow_edit(self) -> None:
        self._journal.keys.assign(self._file)
        if self._run_state is RunState.REPEAT_DUE:
            self._put_back(self._to_repeat)
        excluded = self._backlog.follow_edit(self.end)
        self._exclude(excluded)
        if self._run_state is RunState.IDLE:
            self._save(0.0)
        elif saved := self._file.state:
            # The saved run stays. With the old filter, a kill would lose newly selected events.
            edited = saved._replace(
                missed=saved.missed + len(excluded),
                names=self._runner.options.names,
                fingerprints=self._runner.options.fingerprints,
            )
            if self._run_state is RunState.RUNNING:
                idle = self._idle_state()
                edited = edited._replace(delayed_after=idle.delayed_after, delayed=idle.delayed)
            self._file.save(edited, 0.0)
        self.wake.set()

    def _exclude(self, events: Sequence[Taken]) -> None:
        self._lose(len(events), "its edited filter excludes them")
        for taken in events:
            self._reporter.note_skip(taken, Skip.EXCLUDED)

    # The saved state

    def _save(self, within: float) -> None:
        self._file.save(self._idle_state(), within)

    def _idle_state(self) -> ReaderState:
        return self._backlog.state()._replace(
            missed=self.missed,
            fingerprints=self._runner.options.fingerprints,
            high_water_marks=self._record.marks,
            key=self._record.key,
            ran=self._record.ran,
            catch_ups=self._catch_ups,
            moves=self._catch_up.retained_events.aside.moves,
        )

    def _resume(self, saved: ReaderState) -> None:
        backlog = self._backlog
        start = self._feed.position(self._feed.start) or 0
        self.missed = saved.missed
        if backlog.resume(saved, start):
            self._recover_last_runs()
            self._exclude(backlog.follow_edit(start))
            if saved.running_after and (saved.running or saved.missed):
                self._resume_interrupted(saved)
        self._reporter.note_resume(self.to_repeat)
        backlog.coalesce_restored()

    def _recover_last_runs(self) -> None:
        """Search the log for runs that the outcomes file lacks. Delayed events have had none."""
        if self._record.needs_log():
            delayed = {taken.position for taken in self._backlog.delayed}
            events = self._backlog.taken_since(self._record.stored_until())
            self._reporter.recover([taken for taken in events if taken.position not in delayed])

    def _resume_interrupted(self, saved: ReaderState) -> None:
        """Repeat the run that the previous start did not end, or count its events as missed."""
        if self._record.has_ended_saved_run():
            return
        if self._runner.options.idempotent and saved.repeats < MAX_REPEATS:
            self._run_state = RunState.REPEAT_DUE
            self._repeats = saved.repeats + 1
            self._to_repeat = self._backlog.find_interrupted(saved)
            if self._to_repeat and self._runner.options.latest:  # a newer event may overtake it
                self._put_back(self._to_repeat)
        else:
            if saved.repeats:
                self.missed -= saved.missed  # they were reported already
            reason = "the handler was interrupted"
            if self._runner.is_in_thread is not None:
                reason = "the member stopped during the run; a plain handler may have finished"
            self._lose(saved.running, reason)


def _logged(events: Sequence[Taken]) -> Sequence[Taken]:
    """Return the events of a run that come from the log. A retained event has a run of its own."""
    return () if events and events[0].is_retained else events


def warn_missed(watch: str, count: int, reason: str) -> None:
    """Warn that the described handler has missed events, if it has."""
    if count > 0:
        log.warning(
            "watch missed events count=%d watch=%s reason=%s", count, Value(watch), Value(reason)
        )
