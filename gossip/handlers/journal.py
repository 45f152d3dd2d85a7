"""Loads and stores the runs of one member, gives each handler its record, and makes the reports.

The rules are in `gossip.handlers.record`. This module has the files and the clocks.

A run is noted as `running` before its handler starts. One that the next start finds so was
interrupted. For a `latest` name that note is synced, or a power cut could repeat a deployment or
bring an older one back. The outcome is not: the cut may also have undone what the handler wrote.

A run from before a move to another pool still rules out a second run of its event. But it supersedes
nothing and is not reported as the last, unless the events of that pool are adopted.

With several handlers for one name, the report has the event that any of them ran last. So if a slow
handler ends an older event and never gets to the newer one, the report has the older event.
"""

import asyncio
import logging
from base64 import b64encode
from contextlib import suppress
from typing import Protocol
lazy from collections.abc import Callable, Collection, Iterable
lazy from pathlib import Path

from gossip.consul_events import fired_event, meant_for
from gossip.errors import WireError
from gossip.events import UserEvent
from gossip.handlers.activity import Activity
from gossip.handlers.cursors import UNKNOWN
from gossip.handlers.handler_keys import HandlerKeys
from gossip.handlers.outcomes import FORGOTTEN, INTERRUPTED, NO_RUN, RUNNING, worst
from gossip.handlers.record import RunRecord
from gossip.handlers.run_table import RunTable
from gossip.serf.event_log.entries import check_cursor
from gossip.serf.event_log.latest import key_of, rank_of
from gossip.system.machine import machine_of
from gossip.system.record_file import RecordFile
from gossip.wire.receipt import ReceiptState
from gossip.wire.report import Run
lazy from gossip.consul_events import FiredEvent
lazy from gossip.handlers.cursors import ProgressFile, ReaderState
lazy from gossip.handlers.run_table import Runs
lazy from gossip.handlers.runner import HandlerOptions
lazy from gossip.handlers.selection import Taken
lazy from gossip.retained.aside import Aside
lazy from gossip.serf.event_log.latest import Rank, StoredLatest
lazy from gossip.view.view import PoolView
lazy from gossip.wire.receipt import Receipt
lazy from gossip.wire.report import Question, Report

__all__ = ["MAX_LAST_RUNS", "MAX_PAYLOAD", "RunJournal"]

log = logging.getLogger(__name__)

MAX_SYNC_WAIT = 2.0
"""Seconds that a run waits for the sync of its note. A busy disk can take several tenths."""
MAX_PAYLOAD = 512
"""Bytes that are kept of the payload of a name's last event."""
MAX_LAST_RUNS = 5
"""Names in `Report.last_runs`."""


class Reader(Protocol):
    """What a report asks a current handler about an event name."""

    def is_behind(self, name: str) -> bool:
        """Whether it has yet to finish the retained event."""

    def last_rank(self, name: str) -> Rank:
        """Return the rank of its last run."""

    def has_waiting(self, name: str) -> bool:
        """Whether an event waits for it."""

    def has_loss(self, name: str) -> bool:
        """Whether it takes such events, and has yet to be told of a loss."""


class RunJournal:
    """The runs of all handlers of one member. Without a `folder`, they are kept in memory only.

    Call `open`, and once the cluster has its node, `reconcile`.

    Attributes:
        readers: those of the current handlers, for the report.
        activity: the readers note their runs there, also for the report.
        keys: name the handlers in the stored runs.
        on_out_of_order: called with the name of a `latest` event whose last run is dated before another
            run or a skipped event. A wrong clock can cause that too.
        on_noted: called when a run has begun or ended.
        on_failed: called after that if the last event of its name has failed at any handler.
    """

    def __init__(self, cluster: PoolView, folder: Path | None, aside: Aside) -> None:
        self.readers: list[Reader] = []
        self.activity = Activity()
        self.keys = HandlerKeys(folder and folder / "handlers")
        self.on_out_of_order: Callable[[str], None] = lambda _name: None
        self.on_noted: Callable[[], None] = lambda: None
        self.on_failed: Callable[[], None] = lambda: None
        self._cluster = cluster
        self._aside = aside
        self._table = RunTable()
        self._file = RecordFile(folder and folder / "outcomes", Run, self._stored)

    async def open(self) -> None:
        """Load the runs of earlier starts."""
        await self.keys.open()
        await self._file.load(self._table.add)
        if any(self._table) and not self._cluster.config.event_retention:
            self._file.rewrite()  # an earlier start may have been allowed to store payloads

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await asyncio.gather(self._file.close(), self.keys.close())

    def reconcile(
        self, files: Collection[ProgressFile], *, has_retained: bool, is_copy: bool = False
    ) -> None:
        """Complete the runs from all progress files, also those of handlers that are gone.

        With `is_copy`, the files are another member's. An agent has set those aside by now.
        """
        # Files with a key come first, so that no other is given the same.
        ordered = sorted(files, key=lambda file: not (file.state and file.state.key))
        changes = [self.record_for(file).complete_table() for file in ordered]
        changes.append(self._table.end_open_runs())
        if any(changes):
            self._file.rewrite()
        states = [file.state for file in files if file.state]
        if has_retained or self._aside.moves or self._has_log_of(states):
            self._raise_clock(states)
        for file in files:
            if file.state and file.state.moves < self._aside.moves:
                # The table has these runs now, and knows which count. The log is set aside, so the
                # reader reports a loss. A copy is a new member, and was owed nothing.
                file.state = file.state._replace(latest=(), ran=(), is_ahead=is_copy)
        latest = {key for state in states for key, _, _ in state.latest}
        for name in self._table.names():
            if key_of(name) in latest and (last := self._last(name)):
                others = filter(None, (self._previous(last), self._overtaken(last)))
                if any(other.fired_at > last.fired_at for other in others):
                    self.on_out_of_order(name)

    def _counts(self, run: Run) -> bool:
        return self._aside.counts(run.name, run.moves)

    def _has_log_of(self, states: Iterable[ReaderState]) -> bool:
        """Whether anything is left of the log that the handlers have read."""
        feed = self._cluster.feed
        starts = (check_cursor(state.after)[0] for state in states if state.after)
        is_known = any(feed.position(f"{start}-0") is not None for start in starts)
        return is_known or bool(feed.position(feed.start))

    def _raise_clock(self, states: Iterable[ReaderState]) -> None:
        """Let the Lamport clock pass the stored runs, as it had before a full disk lost its time.

        A member that has kept nothing but its cursors does not: its pool may have begun anew.
        """
        times = [run.age for name in self._table.names() for run in self._table.last(name).values()]
        times += [age for state in states for _, age, _ in (*state.ran, *state.latest)]
        if times and max(times) >= self._cluster.node.event_clock.time:
            self._cluster.node.witness_event_time(max(times), machine_of().clock())

    def record_for(self, file: ProgressFile) -> RunRecord:
        """Return the record of the handler that has this progress file."""
        saved = file.state or UNKNOWN
        if saved.ran and not saved.key:
            saved = saved._replace(ran=self._without_waiting(saved))
        return RunRecord(self._table, self.keys.assign(file), saved, self._counts)

    def _without_waiting(self, saved: ReaderState) -> StoredLatest:
        """Return the runs in a file of release 0.4.0, which also names events that only waited."""
        feed = self._cluster.feed
        after = saved.delayed_after or saved.after
        if not after or feed.position(after) is None:
            return saved.ran
        waiting = set()
        for entry in feed.read(after, feed.size + 1):
            if isinstance(entry, UserEvent):
                with suppress(WireError):  # an application's feed shows damaged events
                    waiting.add(fired_event(entry).id)
        return tuple(row for row in saved.ran if row[2] not in waiting)

    def note(
        self, handler: str, options: HandlerOptions, events: Iterable[Taken], outcome: Receipt
    ) -> None:
        """Note the state of some events at one handler."""
        now = float(machine_of().wall())
        is_unknown = outcome == FORGOTTEN and outcome.stderr == FORGOTTEN.stderr
        runs = []
        for taken in events:
            event = taken.event
            ident = self._stored_id(event) if taken.is_retained else event.id
            earlier = self._table.of(event.name, ident).get(handler)
            began_at = now
            if is_unknown:
                began_at = float(taken.logged.fired_at or 0)
            elif earlier is not None and outcome != RUNNING:
                began_at = earlier.at
            run = Run(
                name=event.name,
                id=ident,
                age=rank_of(event)[0],
                at=began_at,
                state=outcome.state,
                exit=outcome.exit,
                stderr=outcome.stderr,
                newer=outcome.newer,
                rollout=event.rollout.id if event.rollout else "",
                payload=b64encode(event.payload[:MAX_PAYLOAD]).decode(),
                size=len(event.payload),
                node_filter=event.node_filter,
                handler=handler,
                is_named=event.name in options.names or event.name in options.latest,
                cursor="" if taken.is_retained else self._cluster.feed.cursor(taken.position - 1),
                selector=taken.selector or meant_for(event),
                is_unknown=is_unknown,
                fired_at=float(taken.logged.fired_at or 0),
                origin=taken.logged.origin or "",
                moves=self._aside.moves,
            )
            if event.name in options.latest:
                run = self._with_order_checked(run, taken)
            runs.append(self._for_disk(self._table.add(run)))
        is_latest = any(run.name in options.latest for run in runs)
        self._file.add(runs, sync=is_latest and outcome.state is ReceiptState.RUNNING)
        self.on_noted()
        if any(self.has_failed(run.name) for run in runs):
            self.on_failed()

    def _with_order_checked(self, run: Run, taken: Taken) -> Run:
        """Compare a new run's date with the last one's. Drop a date that would be misread as a loss."""
        last = next(iter(self._table.last(run.name).values()), None)
        if last is None or last.id == run.id:
            return run
        if run.state is not ReceiptState.SUPERSEDED:
            is_out_of_order = run.fired_at < last.fired_at
        elif run.rollout or taken.event.ltime < taken.logged.ltime or run.payload == last.payload:
            return run._replace(fired_at=0.0)  # a step or a retry is sent long after it was decided
        else:
            is_out_of_order = run.fired_at > last.fired_at and run.newer == last.rank[1]
        if is_out_of_order:
            self.on_out_of_order(run.name)
        return run

    async def wait_for_disk(self) -> None:
        """Wait until the notes so far are written, for `MAX_SYNC_WAIT` at most."""
        try:
            async with asyncio.timeout(MAX_SYNC_WAIT):
                await self._file.written()
        except TimeoutError:
            log.warning("a run starts before the disk has its record; a power cut could repeat it")

    def _stored_id(self, retained: FiredEvent) -> str:
        """Put a retained rollout beside this member's turn, so that it hides no failure there."""
        last = self._table.last(retained.name).values()
        return next((run.id for run in last if run.rank == rank_of(retained)), retained.id)

    def abandon(self, handler: str) -> None:
        """Note that a handler has stopped, so its open runs have failed, as the next start finds."""
        self._table.end_open_runs(handler)

    def withdraw(self, handler: str, events: Iterable[Taken]) -> None:
        """Forget that a handler could not start for these events, because another inherits them."""
        found = [self._table.withdraw(one.event.name, one.event.id, handler) for one in events]
        if any(found):
            self._file.rewrite()

    def outcome_of(self, event: FiredEvent) -> Receipt | None:
        """Return an event's worst outcome at all handlers, removed ones too. None without any."""
        runs = self._table.of(event.name, event.id).values()
        found = [run.receipt for run in runs if run.rank == rank_of(event)]
        return worst(found) if found else None

    def has_failed(self, name: str) -> bool:
        """Whether the last event of a name is known to have failed at a handler, in this pool."""
        return any(
            run.state is ReceiptState.FAILED and not run.is_unknown and self._counts(run)
            for run in self._table.last(name).values()
        )

    def last_run(self, name: str) -> Run | None:
        """Return the last run of a name in this pool, with the worst outcome among the handlers."""
        last = self._last(name)
        return last if last and self._counts(last) else None

    def report(
        self, question: Question, report: Report, handlers: Collection[HandlerOptions]
    ) -> Report:
        """Add the runs to a report, and what the member's `handlers` take."""
        name = question.name
        idle_for = self.activity.idle_for(name, asyncio.get_running_loop().time())
        wants_latest = any(name in options.latest for options in handlers)
        last = self._last(name)
        if last is not None and not self._counts(last):
            report, last = report._replace(before_move=last._replace(stderr="")), None
        return report._replace(
            has_handler=any(name in options.names or "" in options.names for options in handlers),
            wants_latest=wants_latest,
            is_behind=any(reader.is_behind(name) for reader in self.readers),
            floor=self._cluster.node.event_log.floor,
            has_loss=any(reader.has_loss(name) for reader in self.readers),
            last=last,
            previous=self._previous(last) if last and wants_latest else None,
            overtaken=self._overtaken(last) if last and wants_latest else None,
            asked=self._summary(self._table.of(name, question.event)),
            idle_for=min(idle_for, report.uptime),
            last_runs=self._last_runs() if question.wants_runs else (),
        )

    def _last_runs(self) -> tuple[Run, ...]:
        """Return `Report.last_runs`. A handler for all events must not crowd out the named ones."""
        runs = [run for run in map(self._last, self._table.names()) if run and self._counts(run)]
        runs.sort(key=lambda run: (run.is_named, run.at), reverse=True)
        chosen = sorted(runs[:MAX_LAST_RUNS], key=lambda run: run.at, reverse=True)
        return tuple(run._replace(stderr="", selector=None) for run in chosen)

    def _previous(self, last: Run) -> Run | None:
        """Return `Report.previous`, by which receipts notice that a deployment was undone."""
        others = (run for run in self._table if run.name == last.name and run.id != last.id)
        good = (run for run in others if run.state is ReceiptState.HANDLED and self._counts(run))
        found = max(good, key=lambda run: (run.fired_at, run.at), default=None)
        return found and found._replace(stderr="")

    def _overtaken(self, last: Run) -> Run | None:
        """Return `Report.overtaken`. In a burst or a catch-up, the skips come before the winner's run."""
        skipped = (
            run for run in self._table if run.name == last.name and run.newer == last.rank[1]
        )
        late = (run for run in skipped if run.fired_at and run.at >= last.at and self._counts(run))
        return max(late, key=lambda run: run.fired_at, default=None)

    def _last(self, name: str) -> Run | None:
        """Return the last run of a name. It is no success while the handlers are at different events."""
        run = self._summary(self._table.last(name))
        if run is None or not run.state.is_good:
            return run
        is_overtaken = any(reader.last_rank(name) > run.rank for reader in self.readers)
        is_catching_up = is_overtaken and any(reader.has_waiting(name) for reader in self.readers)
        if is_catching_up or self.activity.is_running(name):
            return run._replace(state=ReceiptState.RUNNING, exit=None)
        return run

    def _summary(self, runs: Runs) -> Run | None:
        """Return the worst run of an event. It is `running` while another handler has yet to begin."""
        if not runs:
            return None
        outcome = worst(run.receipt for run in runs.values())
        run = next(run for run in runs.values() if run.receipt == outcome)
        # A run loses these fields while a slower handler makes another event the last.
        whole = next((one for one in (run, *runs.values()) if one.selector is not None), run)
        run = run._replace(
            payload=whole.payload, node_filter=whole.node_filter, selector=whole.selector
        )
        if run.state.is_good and self._is_waiting(run):
            return run._replace(state=ReceiptState.RUNNING, exit=None)
        return run

    def _is_waiting(self, run: Run) -> bool:
        feed = self._cluster.feed
        match feed.read(run.cursor, 1) if run.cursor else ():
            case [UserEvent() as logged] if feed.judges is not None:
                return feed.judges(logged, True) == RUNNING  # noqa: FBT003 - it has no keyword
        return False

    def _stored(self) -> list[Run]:
        return [self._for_disk(run) for run in self._table]

    def _for_disk(self, run: Run) -> Run:
        if self._cluster.config.event_retention:
            return run
        # A handler may print its payload. Only our own texts stay, which the next start needs.
        texts = (*NO_RUN, INTERRUPTED, FORGOTTEN.stderr)
        return run._replace(payload=None, stderr=next(filter(run.stderr.startswith, texts), ""))
