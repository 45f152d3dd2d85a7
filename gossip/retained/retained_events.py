"""Keeps the retained events of one member: stores them, shares them and offers them to handlers.

`RetainedEvents` does not judge which pool this is. After a move, its owner calls `set_aside`.

Handlers are *offered* an event only `SETTLE` after it has arrived. By then its ordinary copy has
usually run, and a member that was away has heard whether it is outdated or forgotten. For the same
reason, stored events are offered only when the member has met another, or has waited in vain.

While the table is empty and no member shows a digest, there is no task, timer or file.

A member that cannot write its file, or has none, asks up to 8 others whether they have stored a change,
and waits up to 2 s. A member with a retention of 0 keeps the events of others in memory only.
"""

import asyncio
import logging
from collections import Counter, deque
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
lazy from contextvars import Context
lazy from pathlib import Path

from gossip.errors import LimitError, WireError
from gossip.events import MemberStatus
from gossip.retained.aside import Aside
from gossip.retained.damage import check_encodable, check_listable
from gossip.retained.histories import Stop, date_for, interleaved, joint_id
from gossip.retained.home import Home, Lifted
from gossip.retained.spreading import Spreading
from gossip.retained.table import MAX_RETAINED, Table, checksum_of, selects, tombstone
from gossip.system.log_values import Value
from gossip.system.record_file import WholeFile
from gossip.system.stops import run_steps
from gossip.system.tasks import Tasks
from gossip.wire.retained import (
    RETAINED_QUERY,
    STORED_QUERY,
    Comparison,
    RetainedEvent,
    decode_comparison,
    excess_of,
)
lazy from gossip.calls.reports import Reports
lazy from gossip.consul_events import Service
lazy from gossip.events import QueryReceived
lazy from gossip.retained.table import Key
lazy from gossip.serf.user_events.retained import Summary
lazy from gossip.system.machine import Machine
lazy from gossip.view.insight import PoolInsight
lazy from gossip.wire.report import Question, Report
lazy from gossip.wire.retained import EventSelector

__all__ = ["RetainedEvents"]

log = logging.getLogger(__name__)

SETTLE = 1.0
"""Seconds from the arrival of an event until handlers are offered it."""
ALONE_WAIT, ALWAYS_ALONE_WAIT = 45.0, 3.0
"""Seconds that a restarted member waits for its pool before it offers the stored events."""
FETCH_WAIT = 5.0
"""Seconds that a reader waits for a comparison."""
SEE_PAUSE = 0.001
"""Seconds between looks whether the cluster has passed on what a push/pull said."""
MAX_WAIT = 2.0
"""Seconds that a caller waits for the disk and for other members."""
PAUSES = (1.0, 2.0, 4.0, 0.0)
"""Seconds after each failed attempt to fetch. After the last, the next push/pull starts anew."""
MAX_FETCHES = 4
"""Members from which this one fetches at a time."""
NOT_FETCHED = "the pool's retained events could not be fetched"


class _Line(NamedTuple):
    """A line of the file. It has one of the two."""

    home: Home | None = None
    event: RetainedEvent | None = None


class _LoadedLine(_Line):
    """A line from the file. It raises `ValueError` if it is damaged."""

    __slots__ = ()

    def __init__(self, **_fields: object) -> None:
        if self.home is not None:
            check_encodable(self.home.pool)
        if self.event is not None:
            check_encodable(self.event)
            check_listable(self.event)


def _checksum_bytes(entry: RetainedEvent) -> bytes:
    return checksum_of(entry).to_bytes(8)


async def _flush(file: WholeFile[Any]) -> None:
    file.try_again()  # the user may have just freed the disk
    await file.written()
    if file.error:
        raise file.error


class RetainedEvents:
    """The retained events of one cluster. Without a `path`, they are kept in memory only.

    `capable` returns the names of the live members that give receipts.

    Attributes:
        aside: the events from before a move, which are neither shared nor offered.
        services: returns this member's services, for the selectors. Call `recheck` when they change.
        on_retained: called with the events that have entered the table since `open`.
        listeners: each is set by `recheck`.
        version: counts the calls of `recheck`.
        followers: each is set as soon as the table, the tags or the services may have changed.
        changes: counts those occasions.
        dropped: the name of each event that this process has dropped unasked, and the reason.
    """

    def __init__(
        self,
        cluster: PoolInsight,
        capable: Callable[[], Sequence[str]],
        reports: Reports,
        path: Path | None,
        stats: Counter[str],
    ) -> None:
        self.table = Table()
        self.aside = Aside(self.table, path and path.with_name(f"{path.name}.aside"))
        self.services: Callable[[], Iterable[Service]] = tuple
        self.on_retained: Callable[[list[RetainedEvent]], None] | None = None
        self.listeners: list[asyncio.Event] = []
        self.version = 0
        self.followers: list[asyncio.Event] = []
        self.changes = 0
        self.dropped: deque[tuple[str, str]] = deque(maxlen=MAX_RETAINED)
        self._cluster = cluster
        self._all_capable = capable
        self._reports = reports
        self._stats = stats
        self._file: WholeFile[_Line] = WholeFile(path, _LoadedLine, self._lines)
        self._has_file = path is not None
        self._home = Home()
        self._restored: list[RetainedEvent] = []  # until this member has met another
        self._stop: Stop | None = None
        self._is_setting_aside = False
        self._offered: set[RetainedEvent] = set()
        self._reserved: Counter[Key] = Counter()
        self._warned: set[str] = set()
        self._has_warned_of_lack = False  # since the last change
        self._unshared: set[str] = set()  # names changed here, until a member has an equal table
        self._joined: set[str] = set()  # since the last `_welcome`
        self._jobs: dict[str, asyncio.Task[None]] = {}
        self._fetches: dict[str, asyncio.Task[None]] = {}
        self._differing = ""  # a member that showed another digest, until a comparison succeeds
        self._tasks = Tasks(log)
        self._context: Context | None = None  # set while the cluster runs
        self._spreader: Spreading | None = None
        reports.answer(RETAINED_QUERY, self._answer)
        reports.answer(STORED_QUERY, self._answer_stored)
        reports.sources.append(self._report)

    # Called by the cluster

    async def open(self) -> None:
        """Load the events of the previous start."""
        self._file.keeps_copy = bool(self._cluster.config.event_retention)
        await self._file.load(self._take_line)
        await self.aside.open(stores_payloads=self._file.keeps_copy)
        self.table.merge(self._restored)
        if self._restored and not self._cluster.config.event_retention:
            self._file.rewrite()  # an earlier start was allowed to store payloads

    def start(self, machine: Machine, context: Context) -> None:
        """Begin to serve the cluster's node."""
        self._machine = machine
        self._context = context
        if self._restored:
            self._home = self._home._replace(pool=self._home.pool or self._new_pool_id())
            self._advertise()
            self._stop = Stop(self._stopped_at(), self._cluster.node.event_clock.time)
            self._run_once(self._offer_if_alone)

    def _stopped_at(self) -> float:
        """Return the latest Unix time at which the previous start is known to have run.

        A kill leaves no date in our file, but the event log has that of its last entry.
        """
        node = self._cluster.node
        if not node.event_log.entries.retained:
            return self._home.seen_at
        logged_at, _ = node.event_log.entries.retained[-1]
        return max(self._home.seen_at, self._machine.wall() - (node.local_time - logged_at))

    async def close(self) -> None:
        """Stop sharing, and write what is left. Idempotent."""
        await run_steps(
            self._stop_sharing,
            self._tasks.cancel,
            lambda: asyncio.gather(self.aside.file.close(), self._file.close()),
        )

    def _stop_sharing(self) -> None:
        try:
            if self._context is not None and self.table.digest:
                self._save()
                self._warn_of_unshared()
        finally:
            self._context = None

    def _warn_of_unshared(self) -> None:
        if self._unshared and not self._machine.down:
            text = "closing with changes of retained events that no other member has confirmed"
            log.warning("%s names=%s", text, Value(",".join(sorted(self._unshared))))

    def note_join(self, name: str) -> None:
        """Note a member that has joined or returned."""
        if self.table.digest and name != self._cluster.config.name:
            self._joined.add(name)
            self._run_once(self._welcome)

    def see(self, summary: Summary) -> None:
        """Act on what another member's push/pull said."""
        self._end_waiting(summary.digest)
        if summary.digest == self.table.digest:
            self._unshared.clear()
        if summary.digest and (summary.pool, summary.digest) != self._opening()[:2]:
            self._differing = summary.sender
            self._begin_fetch(summary.sender)
        elif summary.digest:
            self._differing = ""

    def _end_waiting(self, their_digest: int) -> None:
        """Note that a restarted member has met another."""
        if self._restored:
            if their_digest == self.table.digest:
                self._file.end_loss()  # we have shared nothing yet, so the damage cost no entry
            self._restored = []
            self._after_change()

    # After a move

    async def set_aside(self, reason: str, *, with_runs: bool = True) -> bool:
        """Move the table to `aside`. Return False if the next start must do so again.

        Call it after `open` and before the first join. `with_runs` says that the handlers' runs are
        from another pool too, and must be said before the handlers start.
        """
        if not (self.table.digest or with_runs):
            return not (self.aside.file.error or self._file.error)
        for event in self.table.events():
            text = "retained event set aside name=%s id=%s reason=%s"
            log.warning(text, Value(event.name), event.id, Value(reason))
        self.aside.take_table(reason, self._home.pool, with_runs=with_runs)
        self._home, self._restored, self._offered, self._stop = Home(), [], set(), None
        if self._context is not None:
            self._advertise()
        self._is_setting_aside = True
        await self.aside.file.written()
        self._is_setting_aside = False
        if self.aside.file.error:
            return False
        self._file.rewrite()
        await self._file.written()
        return not self._file.error

    async def adopt(self) -> list[RetainedEvent]:
        """Give the pool the events that are aside, and return them. Raise as `discard` does."""
        await self.up_to_date()
        events = self.aside.events
        self.aside.adopt_runs()
        for batch in self.aside.batches:
            # Their history may go on elsewhere, so this pool must not take its ID.
            await self._change(*interleaved(self.table.entries(), batch.entries))
        if self.aside.batches:
            await _flush(self._file)
        await self.discard()
        return events

    async def discard(self) -> list[RetainedEvent]:
        """Delete the events that are aside, and return them. Raise `OSError` if a write fails."""
        events = self.aside.events
        self.aside.clear()
        await _flush(self.aside.file)
        return events

    def _report(self, question: Question, report: Report) -> Report:
        if question.wants_held and (held := self.newest(question.name, self.services())):
            report = report._replace(held=held.id)
        return report._replace(set_aside=report.set_aside or self.aside.reason)

    # Changing the table

    def check(self, name: str, payload: bytes, selector: EventSelector) -> None:
        """Raise `LimitError` if such an event cannot be retained."""
        if not self._cluster.config.event_retention:
            raise LimitError(
                "a retained event is stored with its payload, but event_retention is 0"
            )
        if excess := excess_of(name, payload, selector):
            raise LimitError(excess)
        keys = {(event.name, event.selector) for event in self.table.events()}
        if len({*keys, *self._reserved, (name, selector)}) > MAX_RETAINED:
            raise LimitError(f"the pool already retains {MAX_RETAINED} events; forget one first")

    @contextmanager
    def room_for(self, name: str, payload: bytes, selector: EventSelector) -> Iterator[None]:
        """Reserve a place among the retained events while the ``with`` block fires this one.

        The reservation counts towards `MAX_RETAINED`, so concurrent calls cannot exceed that limit.
        Raises `LimitError` as `check` does.
        """
        self.check(name, payload, selector)
        reservation = Counter([(name, selector)])
        self._reserved += reservation
        try:
            yield
        finally:
            self._reserved -= reservation

    async def retain(self, event: RetainedEvent) -> bool:
        """Keep an event that was fired. Return False if it is forgotten, or a newer one is kept."""
        key = event.name, event.selector
        held = self.table.get(key)
        if held is None or held.rank != event.rank:
            now = date_for(event, self.table.entries(), float(self._machine.wall()))
            await self._change(event._replace(origin=self._cluster.config.name, fired_at=now))
        held = self.table.get(key)
        return held is not None and held.id == event.id

    async def forget(self, name: str, selector: EventSelector) -> RetainedEvent | None:
        """Forget the event of a name and selector, and return it. None if there is none."""
        is_up_to_date = await self.up_to_date()
        event = self.table.get((name, selector))
        if event is None and not is_up_to_date:
            log.warning("%s, so nothing is forgotten name=%s", NOT_FETCHED, Value(name))
        if event is not None:
            # Forgetting does not advance the clock, but the newest tombstone must be dropped last.
            previous = max(entry.forgotten for entry in self.table.entries())
            await self._change(
                tombstone(event, max(self._cluster.node.event_clock.time, previous + 1))
            )
        return event

    async def confirm_stored(self, name: str, selector: EventSelector) -> str:
        """Look for a disk that has the result of `retain` or `forget`.

        Return an empty string if there is one. Otherwise log a warning, and say why ours lacks it.
        """
        entry = self.table.entry((name, selector))
        if entry is None or self._has_stored(entry):
            return ""
        self._file.try_again()  # the user may have just freed the disk
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT):
                if await self._spreading().find_disk(self._capable(), _checksum_bytes(entry)):
                    return ""
                await self._file.written()
        if self._has_stored(entry):
            return ""
        cause = self._why_unstored()
        text = "no disk is known to have the change of a retained event name=%s cause=%s"
        log.warning(text, Value(name), Value(cause))
        return cause

    def _has_stored(self, entry: RetainedEvent) -> bool:
        return _Line(event=entry) in self._file.stored

    def _why_unstored(self) -> str:
        if error := self._file.error:
            return f"this member cannot write its file ({error.strerror or error})"
        if self._has_file and self._cluster.config.event_retention:
            return "this member's disk is slow"
        return "this member keeps events in memory only"

    async def _change(self, *entries: RetainedEvent) -> None:
        """Merge entries of our own. The caller may end the process next, so wait for their copies."""
        self._merge(self._home.pool or self._new_pool_id(), entries)
        self._file.end_loss()  # the user has acted
        if self._capable():
            self._unshared.update(entry.name for entry in entries)
        with suppress(TimeoutError):
            async with asyncio.timeout(MAX_WAIT):
                await self._file.written()
                if telling := self._jobs.get(self._tell_pool.__name__):
                    await asyncio.wait([telling])

    def _merge(self, pool: int, entries: Iterable[RetainedEvent]) -> None:
        before = self._home.pool, self.table.digest
        latest = self._cluster.node.event_clock.time + self._cluster.config.max_ltime_jump
        new = [one for one in entries if max(one.ltime, one.forgotten) <= latest]
        held = self.table.entries()
        if held and pool != self._home.pool:
            new = list(interleaved(held, new, self._stop))
        for event in self.table.merge(new):
            self._warn_dropped(event, f"the pool has more than {MAX_RETAINED}")
        if self.table.digest:
            pool = joint_id(self._home.pool, pool)
            self._home = self._home._replace(pool=pool, lifted=self._lifted_among(held))
        if (self._home.pool, self.table.digest) != before:
            self._after_change()
            if self.on_retained is not None:
                known = set(held)
                self.on_retained([event for event in self.table.events() if event not in known])

    def _lifted_among(self, former: Iterable[RetainedEvent]) -> tuple[Lifted, ...]:
        """Return `Home.lifted` after a merge into the `former` entries."""
        lifted = []
        for entry in map(self.unlifted, former):
            now = self.table.get((entry.name, entry.selector))
            if now and (now.id, now.fired_at) == (entry.id, entry.fired_at) and now != entry:
                lifted.append(Lifted(entry.id, entry.ltime))
        return tuple(lifted)

    def _after_change(self) -> None:
        self._warned.clear()
        self._has_warned_of_lack = False
        self._advertise()
        self._save()
        self._notify_followers()
        self._run_once(self._offer)
        if self.table.digest:
            self._run_once(self._tell_pool)

    def _notify_followers(self) -> None:
        self.changes += 1
        for follower in self.followers:
            follower.set()

    def _warn_dropped(self, event: RetainedEvent, reason: str) -> None:
        self._stats["retained_dropped"] += 1
        self.dropped.append((event.name, reason))
        text = "retained event dropped name=%s id=%s reason=%s"
        log.warning(text, Value(event.name), event.id, Value(reason))

    # Reading it

    async def up_to_date(self) -> bool:
        """Wait a while for a comparison that is due, as after a join. Return False if it still is."""
        try:
            async with asyncio.timeout(FETCH_WAIT):
                while self._has_unseen_digest():  # noqa: ASYNC110 - a turn or two of the loop
                    await asyncio.sleep(SEE_PAUSE)
                if self._fetches:
                    await asyncio.wait(self._fetches.values())
        except TimeoutError:
            return False
        differing = self._cluster.member(self._differing)  # the fetch may have given up
        return differing is None or differing.status is not MemberStatus.ALIVE

    def _has_unseen_digest(self) -> bool:
        """The node counts as joined at once, but `see` gets the other's digest a little later."""
        return self._context is not None and bool(self._cluster.node.summaries)

    async def events(self) -> list[RetainedEvent]:
        """Return the events once they are `up_to_date`, or else with a warning."""
        if not await self.up_to_date() and not self._has_warned_of_lack:
            self._has_warned_of_lack = True
            log.warning("%s, so the list may be outdated", NOT_FETCHED)
        return self.table.events()

    def loss(self) -> str:
        """Say why stored events may be missing, until the pool supplies some or the user acts."""
        return self._file.loss()

    def newest(self, name: str, services: Iterable[Service]) -> RetainedEvent | None:
        """Return the newest event of a name that selects this member."""
        return next(self._selecting(self.table.events(name)[::-1], services), None)

    def selected(self, events: Sequence[RetainedEvent]) -> list[RetainedEvent]:
        """Return those of the events that select this member, with its tags and `services`."""
        return list(self._selecting(events, self.services()))

    def _selecting(
        self, events: Sequence[RetainedEvent], services: Iterable[Service]
    ) -> Iterator[RetainedEvent]:
        if events:
            own = self._cluster.local_member()
            offers = list(services)
            yield from (event for event in events if selects(event, own, offers))

    def unlifted(self, event: RetainedEvent) -> RetainedEvent:
        """Return an event with the Lamport time at which this member first held it."""
        return event._replace(ltime=dict(self._home.lifted).get(event.id, event.ltime))

    def is_offered(self, event: RetainedEvent) -> bool:
        """Whether handlers may run an event yet."""
        return event in self._offered

    def recheck(self) -> None:
        """Have the handlers look again, because the offer, the tags or the services have changed."""
        self._notify_followers()
        if self._offered:
            self.version += 1
            for listener in self.listeners:
                listener.set()

    def note_unretained(self, name: str) -> list[RetainedEvent]:
        """Note that an event is fired without being retained. Return what new members get instead."""
        events = self.table.events(name) if self.table.digest else []
        if events and name not in self._warned:
            self._warned.add(name)
            text = "event fired without retain; new members get the retained one name=%s id=%s"
            log.warning(text, Value(name), events[-1].id)
        return events

    async def _offer(self) -> None:
        while (arrived := self._offerable()) != self._offered:
            await asyncio.sleep(SETTLE)
            await self.up_to_date()
            self._offered = arrived
            self.recheck()

    def _offerable(self) -> set[RetainedEvent]:
        unconfirmed = set(self._restored) - self._offered
        return set(self.table.events()) - unconfirmed

    async def _offer_if_alone(self) -> None:
        await asyncio.sleep(ALONE_WAIT if self._home.peers else ALWAYS_ALONE_WAIT)
        if self._restored:
            self._offered = set(self.table.events())
            self.recheck()

    # Other members

    def _opening(self) -> Comparison:
        return Comparison(self._home.pool, self.table.digest)

    def _advertise(self) -> None:
        pool, digest, *_ = self._opening()
        highest = max((entry.ltime for entry in self.table.entries()), default=0)
        self._cluster.node.set_retained(pool, digest, highest, self._machine.clock())

    async def _answer(self, query: QueryReceived) -> bytes | None:
        cluster = self._cluster
        if cluster.node.membership.quarantine.is_on and cluster.member(query.source) is None:
            return None  # if the two pools share a host, only the name tells them apart
        try:
            return self._respond(decode_comparison(query.payload)).encode()
        except WireError as error:
            self._stats[f"messages_refused_{error.layer}"] += 1
            return None

    async def _answer_stored(self, query: QueryReceived) -> bytes:
        await self._file.written()
        stored = (_checksum_bytes(line.event) for line in self._file.stored if line.event)
        return query.payload if query.payload in stored else b""

    def _respond(self, theirs: Comparison) -> Comparison:
        self._end_waiting(theirs.digest)
        # Two histories keep their IDs until their entries have been compared.
        if theirs.entries or (theirs.digest and theirs.digest == self.table.digest):
            self._merge(theirs.pool, theirs.entries)
            self.aside.drop_returned(self._home.pool)
        if theirs.entries:  # equal digests prove nothing: a newcomer has only what we gave it
            self._file.end_loss()
        if theirs.digest == self.table.digest:
            self._unshared.clear()
            return self._opening()
        entries = () if theirs.known is None else self.table.missing_from(set(theirs.known))
        self._stats["retained_sent"] += len(entries)
        return self._opening()._replace(known=self.table.checksums(), entries=entries)

    def _begin_fetch(self, member: str) -> None:
        if member and member not in self._fetches and len(self._fetches) < MAX_FETCHES:
            self._spawn(self._fetches, member, lambda: self._fetch(member))

    async def _fetch(self, member: str) -> None:
        """Try several times: the push/pull that ends a partition comes from a "failed" member."""
        for pause in PAUSES:
            if await self._spreading().compare_with(member) is not False:
                self._differing = ""
                return
            self._stats["retained_fetches_failed"] += 1
            await asyncio.sleep(pause)

    async def _tell_pool(self) -> None:
        told = None
        while told != self._opening():
            told = self._opening()
            await self._spreading().tell_pool(self._cluster.config.name, self._capable())

    async def _welcome(self) -> None:
        """Tell a new successor, which may have joined through a member that shows no digest."""
        while self._joined:
            await asyncio.sleep(SETTLE)
            joined, self._joined = self._joined, set()
            if self.table.digest and not self._home.peers:
                self._save()
            own = self._cluster.config.name
            if silent := await self._spreading().welcome(own, self._capable(), joined):
                self._begin_fetch(silent)

    def _spreading(self) -> Spreading:
        if self._spreader is None:
            dice = self._machine.dice()
            self._spreader = Spreading(self._reports, self._opening, self._respond, dice)
        return self._spreader

    def _capable(self) -> list[str]:
        """Return the other live members that give receipts. Only they may retain events."""
        own = self._cluster.config.name
        return [name for name in self._all_capable() if name != own]

    def _new_pool_id(self) -> int:
        return checksum_of((self._cluster.config.name, self._machine.nonce()))

    # The file, and tasks

    def _save(self) -> None:
        now = float(self._machine.wall())
        if len(self._cluster.node.members) > 1:
            self._home = self._home.with_company()
        self._home = self._home._replace(seen_at=now)
        self._file.rewrite()  # unlike an append, this is synced, and removes old payloads

    def _take_line(self, line: _Line) -> None:
        self._home = line.home or self._home
        if line.event is not None:
            self._restored.append(line.event)

    def _lines(self) -> list[_Line]:
        if not self._cluster.config.event_retention:
            return []
        if self._is_setting_aside or (self.aside.batches and self.aside.file.error):
            return self._file.stored  # this may be the only copy of what is aside
        entries = self.table.entries() or self._restored  # the latter while the file is loaded
        return [_Line(home=self._home), *(_Line(event=entry) for entry in entries)]

    def _run_once(self, job: Callable[[], Coroutine[object, object, None]]) -> None:
        """Start a job unless it is running."""
        if job.__name__ not in self._jobs:
            self._spawn(self._jobs, job.__name__, job)

    def _spawn(
        self,
        running: dict[str, asyncio.Task[None]],
        key: str,
        job: Callable[[], Coroutine[object, object, None]],
    ) -> None:
        async def run() -> None:
            try:
                await job()
            finally:
                del running[key]

        if self._context is not None:  # in that context, simulated faults reach the task
            running[key] = self._context.copy().run(self._tasks.spawn, run())
