"""Answers "has this handler run this event, and how did it end?". It does no I/O.

Two files have a part of the answer. Most writes are not synced, so either can be behind.

* The handler's *progress file* has its position, its high-water marks and the rank of its last run
  of some names. It has no outcomes, but it can be overwritten on a full disk.
* The member's *outcomes file*, loaded into a `RunTable`, has whole runs. It needs room to grow.

A run that either file names has happened:

    progress file   outcomes file          result
    ended           an outcome             that outcome
    running         begun                  failed, because it was interrupted
    ended           begun, or nothing      failed, with `Run.is_unknown`
    nothing         begun, or an outcome   no second run, though the reader takes the event again

A record adds the missing runs to the table, so a report needs to read only that.

Within one process, outcomes are also kept by *spans* of log positions. A span covers the many events
of a watch's run, and those that were coalesced away, which the table never sees.

These limits remain:

* A lost outcome is reported for `MAX_NAMES` names, with those of the handler's filter first. For a
  further name, the loss is noticed only while the log has the event, or when it is fetched again.
* A run of which only the beginning was stored counts as interrupted, even if the handler could not
  start. So may a run that ended within 0.1 s before the agent was killed.
* A disk that hangs or is read-only saves no progress file. Runs can then repeat, unless their outcomes
  were stored. A handler that was added while the disk was full can run again too.
* A handler may be notified of a loss after a power cut or a full disk, although it has missed nothing.

Even if the log and the snapshot have lost an event that has run, the member does not go back to an
older retained event.
"""

from collections import deque
from itertools import takewhile
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable, Sequence

from gossip.handlers.high_water import count_above, is_covered, raised
from gossip.handlers.ids import part_ids
from gossip.handlers.outcomes import FAILED, FORGOTTEN, INTERRUPTED, RUNNING, worst
from gossip.handlers.run_table import has_begun
from gossip.serf.event_log.entries import check_cursor
from gossip.serf.event_log.latest import key_of, rank_of
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Run
lazy from gossip.consul_events import FiredEvent
lazy from gossip.events import EventsMissed, UserEvent
lazy from gossip.handlers.cursors import ReaderState
lazy from gossip.handlers.high_water import HighWaterMarks
lazy from gossip.handlers.run_table import RunTable
lazy from gossip.handlers.runner import HandlerOptions
lazy from gossip.handlers.selection import Taken
lazy from gossip.serf.event_log.latest import Rank, StoredLatest
lazy from gossip.wire.receipt import Receipt
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["MAX_RUNS", "RunRecord"]

MAX_RUNS = 4096
"""Spans that are kept. That of a failed run has up to 512 bytes of standard error."""
MAX_NAMES = 16
"""Names whose last run is in the progress file. No handler has more `latest` names."""
_NEVER = (0, "")
"""A rank below that of any event."""


class _Span(NamedTuple):
    first: int
    last: int
    names: tuple[str, ...]
    is_coalesced: bool
    passed: int
    receipt: Receipt


class RunRecord:
    """The runs of one handler. `key` names it in the `table`, and `saved` is its progress file.

    `counts` says whether a run belongs to the present pool.

    Attributes:
        marks: the high-water marks, for the progress file.
        ran: the rank of the last run of some names, for the same file.
        passed: the events up to this position are handled, delayed, or not for this handler.
    """

    def __init__(
        self,
        table: RunTable,
        key: str,
        saved: ReaderState,
        counts: Callable[[Run], bool] = lambda _: True,
    ) -> None:
        self.key = key
        self.marks = saved.high_water_marks
        self.ran = saved.ran
        self.passed = 0
        self._table = table
        self._counts = counts
        self._saved = saved
        self._saved_marks = dict(saved.high_water_marks)
        self._earlier: dict[tuple[str, str], Run] = {}  # see `earlier_run`
        self._forgotten = 0  # spans up to this position may be missing, as after a restart
        self._spans: deque[_Span] = deque()
        self._delayed: dict[str, tuple[int, int]] = {}

    # Reconciling the files

    def complete_table(self) -> bool:
        """Add the last runs that only the progress file knows. Return whether there were any."""
        has_changed = False
        # The file has only hashes of names. A name that is in neither list has no run to correct.
        for name in dict.fromkeys((*self._saved.names, *self._table.names())):
            rank = self.last_rank(name)
            if rank == _NEVER:
                continue
            run = self._run_with(name, rank)
            if run is None and self._follows_last(name, rank):
                self._table.add(
                    _unknown(self._outline(name, rank))._replace(moves=self._saved.moves)
                )
                has_changed = True
            elif run is not None and self._has_lost_its_end(run):
                self._table.correct(_unknown(run))
                has_changed = True
        return has_changed

    def _outline(self, name: str, rank: Rank) -> Run:
        """Return a run of which only the rank is known, unless another handler had the event."""
        for other in self._table.last(name).values():
            if other.rank == rank:
                return other._replace(handler=self.key)
        age, ident = rank
        is_named = name in self._saved.names
        return Run(name, ident, age, 0.0, FAILED.state, handler=self.key, is_named=is_named)

    def _has_lost_its_end(self, run: Run) -> bool:
        is_open = run.state is ReceiptState.RUNNING
        return is_open and not (has_begun(run) and self._saved.running_after)

    def _follows_last(self, name: str, rank: Rank) -> bool:
        """Whether a run that the table lacks was lost with the file's end, and not just too old."""
        last = self._table.last(name)
        if all(rank >= run.rank or run.moves < self._saved.moves for run in last.values()):
            return True
        own = last.get(self.key)  # a handler without `latest` also runs older events
        if own is None or not own.cursor or not has_begun(own):
            return False
        return _position(own.cursor) < _position(self._saved.after)

    def resume(self, options: HandlerOptions) -> None:
        """Take over the runs that only the table knows."""
        saved = self._saved
        cursors = filter(None, (saved.after, saved.running_after, saved.delayed_after))
        oldest = min(map(_position, cursors), default=0)
        last = []
        for run in self._table:
            is_settled = run.state is not ReceiptState.RUNNING and _is_spent(run, options)
            if run.handler != self.key or not is_settled:
                continue
            if run.cursor and _position(run.cursor) >= oldest:
                self._earlier[run.name, run.id] = run
            if self._table.last(run.name).get(self.key) is run and self._counts(run):
                last.append((run.name, run.rank))
        self.ran = self._ran_after(last, options)

    def needs_log(self) -> bool:
        """Whether the log may say more about the last runs than both files. Searching it is slow."""
        saved = self._saved
        if not saved.key or "" in saved.names or not 0 < len(saved.names) <= MAX_NAMES:
            return bool(self.marks)  # `ran` does not cover all names, or is of release 0.4.0
        return any(run.handler == self.key and run.is_unknown for run in self._table)

    def stored_until(self) -> int:
        """Return the position up to which the table has this handler's runs."""
        own = (run for run in self._table if run.handler == self.key and run.cursor)
        return max((_position(run.cursor) + 1 for run in own), default=0)

    def is_unstored(self, taken: Taken) -> bool:
        """Whether a logged event was the last run of its name, but the table has at most its rank."""
        event = taken.event
        rank = rank_of(event)
        if not self.had_before_start(taken.logged):
            return False
        last = self._table.last(event.name).get(self.key)
        if last is not None and (last.rank == rank or last.id == event.id):
            return last.is_unknown and not last.cursor
        if self.key in self._table.of(event.name, event.id):
            return False
        is_newer = rank > self.last_rank(event.name)
        return is_newer and self._follows_last(event.name, rank)

    # Has it run?

    def had_before_start(self, logged: UserEvent) -> bool:
        """Whether the progress file covers an event, which the log may have lost and fetched again."""
        return bool(self._saved_marks) and is_covered(self._saved_marks, logged)

    def count_missed(self, notice: EventsMissed) -> int:
        """Return how many events of a notice the handler has not had."""
        return count_above(self._saved_marks, notice)

    def earlier_run(self, taken: Taken) -> Run | None:
        """Return an event's run in an earlier start, if the progress file does not know its end."""
        run = self._earlier.get((taken.event.name, taken.event.id))
        return run if run is not None and run.rank == rank_of(taken.event) else None

    def has_ended_saved_run(self) -> bool:
        """Whether the table has the outcome of the run that the progress file names as unfinished."""
        return bool(self._saved.running) and any(
            _position(run.cursor) == _position(self._saved.running_after)
            for run in self._earlier.values()
            if run.stderr != INTERRUPTED and not run.is_unknown
        )

    def last_rank(self, name: str) -> Rank:
        """Return the rank of the last event of a name that has had its run."""
        wanted = key_of(name)
        return next(((age, ident) for key, age, ident in self.ran if key == wanted), _NEVER)

    def is_last_run(self, event: FiredEvent) -> bool:
        """Whether an event was the last of its name to run. Release 0.4.0 knew no rollout's rank."""
        return self.last_rank(event.name) in {rank_of(event), (event.ltime, event.id)}

    def owes(self, event: RetainedEvent, options: HandlerOptions, clock: int) -> bool:
        """Whether the handler has yet to finish a retained event, and the member is not ahead of it.

        A run that the Lamport `clock` has not reached is from before a loss of data. It does not
        count as newer, or no new event would run.
        """

        def is_same(rank: Rank) -> bool:
            return rank[1] == event.id or rank[1] in part_ids(event.id)

        def is_newer(rank: Rank) -> bool:
            return rank > event.rank and rank[0] < clock and not is_same(rank)

        own = self.last_rank(event.name)
        if is_same(own) or is_newer(own):
            return False
        runs = [run for run in self._table if run.name == event.name and has_begun(run)]
        for run in runs:
            has_ended = run.handler == self.key and run.state is not ReceiptState.RUNNING
            if has_ended and is_same(run.rank) and _is_spent(run, options):
                return False
        return not (runs and self._counts(runs[-1]) and is_newer(runs[-1].rank))

    # How did it end?

    def outcome_as_retained(self, event: FiredEvent, *, may_be_part: bool) -> Receipt | None:
        """If a logged event is a late copy of the last one that ran, return the outcome of that."""
        rank = self.last_rank(event.name)
        if rank == _NEVER:
            return None
        if rank != rank_of(event) and not (may_be_part and event.id in part_ids(rank[1])):
            return None
        run = self._run_with(event.name, rank)
        return run.receipt if run else FORGOTTEN

    def outcome_of(self, taken: Taken, *, is_coalescable: bool) -> Receipt:
        """Return the receipt for a logged event that passes the handler's filter."""
        if earlier := self.earlier_run(taken):
            return earlier.receipt
        position = taken.position
        name = taken.event.name
        delayed = self._delayed.get(name) if is_coalescable else None
        if position > self.passed or (delayed and position >= delayed[0]):
            return RUNNING
        covering = [
            span.receipt
            for span in takewhile(lambda span: span.passed >= position, reversed(self._spans))
            if span.first <= position <= span.last
            and name in span.names
            and (is_coalescable or not span.is_coalesced)
        ]
        if covering or position > self._forgotten:
            return worst(covering)
        run = self._table.of(name, taken.event.id).get(self.key)
        return run.receipt if run and run.rank == rank_of(taken.event) else FORGOTTEN

    def _run_with(self, name: str, rank: Rank) -> Run | None:
        """Find this handler's newest run of a rank. The ID in a rank may be that of a rollout."""
        last = self._table.last(name).get(self.key)
        if last is not None and last.rank == rank:
            return last
        own = [run for run in self._table if run.name == name and run.handler == self.key]
        return next((run for run in reversed(own) if run.rank == rank), None)

    # Noting runs

    def marks_with(self, events: Sequence[Taken]) -> HighWaterMarks:
        """Return what `marks` will be once the handler has had these events."""
        return raised(self.marks, (taken.logged for taken in events if not taken.is_retained))

    def ran_with(self, events: Sequence[Taken], options: HandlerOptions) -> StoredLatest:
        """Return what `ran` will be once these events have had their run."""
        return self._ran_after([(one.event.name, rank_of(one.event)) for one in events], options)

    def _ran_after(self, runs: Iterable[tuple[str, Rank]], options: HandlerOptions) -> StoredLatest:
        rows = {row[0]: row for row in self.ran}
        for name, rank in runs:
            key = key_of(name)
            rows.pop(key, None)
            rows[key] = (key, *rank)
        # The rows at the end are kept: the `latest` names, the other named ones, the most recent.
        for key in map(key_of, (*options.names, *options.latest)):
            if key in rows:
                rows[key] = rows.pop(key)
        return tuple(rows.values())[-MAX_NAMES:]

    def note_had(self, events: Sequence[Taken]) -> None:
        """Note events that must not reach the handler again, though they may never get a run."""
        self.marks = self.marks_with(events)

    def note_run(self, events: Sequence[Taken], options: HandlerOptions) -> None:
        """Note that these events have had their run, whatever its outcome."""
        self.note_had(events)
        self.ran = self.ran_with(events, options)

    def delay(self, name: str, position: int) -> None:
        """Note a coalescable event. The next run for its name covers it, even if it is dropped."""
        self._delayed[name] = self._delayed.get(name, (position,))[0], position

    def forget(self, position: int, name: str | None = None) -> None:
        """Count the events up to a position as failed, unless a span or the table has them.

        `name` is that of delayed events that will get no run.
        """
        self._forgotten = max(self._forgotten, position)
        if name in self._delayed:
            self.add_coalesced(name, FAILED, is_last=True)

    def add(self, first: int, last: int, names: Iterable[str], receipt: Receipt) -> None:
        """Note a run that got the events with these names between two positions."""
        self._add(_Span(first, last, tuple(set(names)), False, self.passed, receipt))  # noqa: FBT003

    def add_coalesced(self, name: str, receipt: Receipt, *, is_last: bool) -> None:
        """Note a run for the delayed events of a name. Equal Lamport times give several."""
        if ends := self._delayed.pop(name, None) if is_last else self._delayed.get(name):
            self._add(_Span(*ends, (name,), True, self.passed, receipt))  # noqa: FBT003

    def _add(self, span: _Span) -> None:
        self._spans.append(span)
        if len(self._spans) > MAX_RUNS:
            self.forget(self._spans.popleft().last)


def _is_spent(run: Run, options: HandlerOptions) -> bool:
    """Whether an ended run rules out another. An idempotent watch repeats an interrupted one."""
    return has_begun(run) and not (options.idempotent and run.stderr == INTERRUPTED)


def _unknown(run: Run) -> Run:
    return run._replace(
        state=FORGOTTEN.state, exit=None, stderr=FORGOTTEN.stderr, newer="", is_unknown=True
    )


def _position(cursor: str) -> int:
    """Return the number in a cursor, even if the log has lost that part. Without one, it is 0."""
    return check_cursor(cursor)[1] if cursor else 0
