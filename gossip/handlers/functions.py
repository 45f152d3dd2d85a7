"""Carries out `Cluster.on_event`: each of the application's functions gets a runner and a reader.

An agent's feed hides the events that are damaged, repeated or meant for other members. An
application's feed hides nothing, because its subscriptions get every event. Here the readers and
the receipts apply those rules instead.
"""

import asyncio
import logging
from collections import Counter
from functools import partial
from hashlib import blake2b
from traceback import format_exception_only
from typing import Any, NamedTuple
lazy from collections.abc import Callable, Iterable, Mapping
lazy from contextvars import Context
lazy from pathlib import Path

from gossip.arguments import checked_text
from gossip.calls.running import CURRENT_RUN, Caller, ExitError, NoThreadError, Run, is_cancelled
from gossip.consul_events import (
    EVENT_PREFIX,
    EventError,
    checked_services,
    has_service,
    select_event,
)
from gossip.delivery.argument_warnings import warn_if_generator, warn_if_starred
from gossip.errors import WireError
from gossip.handlers.cursors import ProgressFiles
from gossip.handlers.event_reader import EventReader
from gossip.handlers.ids import KnownIds
from gossip.handlers.journal import RunJournal
from gossip.handlers.outcomes import FAILED, HANDLED, RECEIVED, RUNNING, failure
from gossip.handlers.runner import HandlerOptions, NotStartedError, Runner
from gossip.system.log_values import Value
from gossip.system.stops import CLEAN_UP_WAIT, run_steps
from gossip.system.tasks import Tasks, is_spared, start_task
from gossip.wire.receipt import Receipt, ReceiptState
lazy from gossip.consul_events import FiredEvent, Service
lazy from gossip.events import UserEvent
lazy from gossip.handlers.cursors import ProgressFile
lazy from gossip.handlers.event_reader import Begin
lazy from gossip.retained.retained_events import RetainedEvents
lazy from gossip.system.exits import ExitWait
lazy from gossip.view.view import PoolView
lazy from gossip.wire.report import Question, Report

__all__ = ["EventHandlers", "Registration"]

log = logging.getLogger(__name__)

GRACE_MARGIN = 0.05
"""Seconds added to the grace, so that ``asyncio.timeout(5)`` around `close` expires before it.

In a tie both would cancel the handler, and the second cancellation would cut its clean-up.
"""


class Registration(NamedTuple):
    """The arguments of `Cluster.on_event`."""

    name: str
    handler: Callable[[FiredEvent], object]
    on_missed: Callable[[int], object] | None
    latest: bool
    services: Mapping[str, Iterable[str]] | None
    send_error: bool

    @property
    def options(self) -> HandlerOptions:
        """What the runner and the reader need of them."""
        return HandlerOptions(
            f"handler for {self.name}", (self.name,), (self.name,) if self.latest else ()
        )


class EventHandlers:
    """The application's handlers, by event name. `folder` stores their progress, if it is given."""

    def __init__(
        self,
        cluster: PoolView,
        retained_events: RetainedEvents,
        folder: Path | None,
        is_leaving: Callable[[], bool],
        stats: Counter[str],
        *,
        exit_wait: ExitWait,
    ) -> None:
        self._stats = stats
        self._exit_wait = exit_wait
        self._cluster = cluster
        self._retained_events = retained_events
        self._is_leaving = is_leaving
        self._files = ProgressFiles(folder.parent, folder.name) if folder else ProgressFiles(None)
        self._journal = RunJournal(cluster, folder, retained_events.aside)
        self._is_reconciled = False
        self._ids = KnownIds(cluster.feed)
        self._handlers: dict[str, _Handler] = {}
        self._tasks = Tasks(log)
        self._unclaimed: set[ProgressFile] = set()  # those that a warning has named

    def register(self, given: Registration) -> None:
        """Add a handler, which `start` starts. One that replaces another goes on in its place."""
        if not checked_text("event name", given.name):
            raise ValueError("the event name is empty")
        if not callable(given.handler):
            raise TypeError(f"handler is {type(given.handler).__name__}, not a function")
        if not (given.on_missed is None or callable(given.on_missed)):
            raise TypeError(f"on_missed is {type(given.on_missed).__name__}, not a function")
        services = checked_services(given.services)
        warn_if_starred(given.name)
        warn_if_generator("the event handler", given.name, given.handler)
        warn_if_generator("on_missed", given.name, given.on_missed)
        if handler := self._handlers.get(given.name):
            handler.replace(given, services)
            self._retained_events.recheck()
        else:
            node = self._cluster.config.name
            self._handlers[given.name] = _Handler(
                given, services, node, self._ids, self._stats, exit_wait=self._exit_wait
            )

    async def open(self) -> None:
        """Load the progress files of the previous start."""
        await self._files.open()
        await self._journal.open()

    def start(self, context: Context, *, is_copy: bool) -> None:
        """Start the new handlers in the cluster's context, so that simulated faults reach them."""
        if not self._is_reconciled:
            self._is_reconciled = True
            has_retained = bool(self._retained_events.table.digest)
            self._journal.reconcile(
                self._files.others(()), has_retained=has_retained, is_copy=is_copy
            )
        for name, handler in self._handlers.items():
            if handler.reader is None:
                context.copy().run(self._start, handler, _identity(name))

    def _start(self, handler: _Handler, identity: str) -> None:
        feed = self._cluster.feed
        file = self._files.find(identity, ()) or self._files.create(identity)
        runner = handler.runner = Runner(handler.given.options, Counter(), (), self._is_leaving)
        runner.is_in_thread = handler.is_in_thread
        first = feed.position(feed.start) or 0
        handler.reader = EventReader(
            self._cluster,
            file,
            runner,
            first,
            journal=self._journal,
            retained_events=self._retained_events,
            services=lambda: handler.services,
            accepts=handler.accepts,
        )
        runner.task = self._tasks.keep(
            "an event handler", partial(handler.follow, runner, handler.reader)
        )

    def stop(self) -> None:
        """Start no more runs, and limit the time of the current ones."""
        self._files.keep_stored()
        for handler in self._handlers.values():
            if handler.runner is not None:
                handler.runner.stop(GRACE_MARGIN)

    @property
    def running(self) -> list[asyncio.Task[Any]]:
        """The tasks of the current runs."""
        return [one.call for one in self._handlers.values() if one.call and not one.call.done()]

    def cancel(self) -> None:
        """`stop`, and cancel the current runs, except those that are closing their own cluster."""
        self.stop()
        for runner in self._other_runners():
            runner.cancel(CLEAN_UP_WAIT)

    async def finish(self) -> None:
        """After `stop`, wait for the current runs. A thread that waits for this gets no time."""
        for one in self._handlers.values():
            if one.runner and one.run and one.run.waits_for_close and one.run is CURRENT_RUN.get():
                one.runner.hurry()
        try:
            if runners := self._other_runners():
                await asyncio.wait([runner.task for runner in runners])
        except asyncio.CancelledError:
            # A handler's time is up like the others', but it must finish closing.
            if not any(is_spared(one.call) for one in self._handlers.values()):
                raise

    def _other_runners(self) -> list[Runner]:
        handlers = self._handlers.values()
        return [one.runner for one in handlers if one.runner and not is_spared(one.call)]

    async def close(self) -> None:
        """After `finish`, write the progress files. Idempotent."""
        handlers, self._handlers = self._handlers, {}
        await run_steps(
            *(handler.close for handler in reversed(handlers.values())),
            lambda: asyncio.gather(self._files.close(), self._journal.close()),
        )

    def receipt(self, logged: UserEvent, *, handled: bool) -> Receipt:
        """Return this member's receipt for an event. A repeat has the receipt of the first copy."""
        name = logged.name.removeprefix(EVENT_PREFIX)
        handler = self._handlers.get(name)
        if handler is None or handler.reader is None:
            return RUNNING if handled and self._is_expected(name) else RECEIVED
        if not handler.selects(logged):
            return Receipt(ReceiptState.FILTERED)
        if not handled:
            return RECEIVED
        first = handler.first_of(logged) if logged.cursor else self._ids.visible_copy(logged)
        if not (first and handler.selects(first)):
            return FAILED
        outcome = handler.reader.outcome_of(first)
        if outcome == RUNNING and self._is_leaving() and not handler.reader.may_be_running(first):
            return Receipt(ReceiptState.PENDING)  # this process will not begin it
        return outcome

    def report(self, question: Question, report: Report) -> Report:
        """Add this member's runs to its report. Its services are those of the event's handler."""
        handler = self._handlers.get(question.name)
        if handler is None:
            return self._journal.report(question, report, ())
        offers = has_service(question.service, question.tag, handler.services)
        report = report._replace(has_service=offers)
        return self._journal.report(question, report, [handler.given.options])

    def _is_expected(self, name: str) -> bool:
        """Whether an earlier start had a handler for a name, which may yet be registered."""
        file = self._files.find(_identity(name), ())
        if file is not None and file not in self._unclaimed:
            self._unclaimed.add(file)
            log.warning(
                "receipts wait for a handler that is not registered since the restart; if it is"
                " gone for good, delete its cursor and restart event=%s cursor=%s",
                Value(name),
                Value(file.path),
            )
        return file is not None


class _Handler:
    """The handler for one name. It has a runner and a reader once it has started."""

    def __init__(
        self,
        given: Registration,
        services: list[Service],
        node: str,
        ids: KnownIds,
        stats: Counter[str],
        *,
        exit_wait: ExitWait,
    ) -> None:
        self.given, self.services = given, services
        self.runner: Runner | None = None
        self.reader: EventReader | None = None
        self.call: asyncio.Task[object] | None = None
        self.run: Run | None = None
        self._node = node
        self._ids = ids
        self._stats = stats
        # A thread of its own: it holds up no other handler, and may keep an SQLite connection.
        self._caller = Caller(1, "gossip-event", exit_wait)
        self.is_in_thread = self._caller.is_in_thread
        self._damaged: UserEvent | None = None

    def replace(self, given: Registration, services: list[Service]) -> None:
        self.given, self.services = given, services
        if self.runner is not None and self.runner.options != given.options:
            self.runner.change(given.options)

    def close(self) -> None:
        self._caller.close()
        if self.runner is not None and self.reader is not None:
            self.runner.holdup.close()
            self.reader.close()

    def selects(self, logged: UserEvent) -> bool:
        """Whether an event is intact, has this handler's name, and passes its own filters."""
        if logged.name.removeprefix(EVENT_PREFIX) != self.given.name:
            return False
        try:
            event = select_event(logged, self._node, self.services)
        except (WireError, EventError) as error:
            if logged is not self._damaged:
                self._damaged = logged
                log.warning("event dropped name=%s error=%s", Value(logged.name), Value(error))
            return False
        return event is not None and event.name == self.given.name

    def accepts(self, logged: UserEvent) -> bool:
        return self.selects(logged) and self.first_of(logged) is logged

    def first_of(self, logged: UserEvent) -> UserEvent:
        """Return the event that counts for a logged one, which may be a retry."""
        return self._ids.earlier_part(logged, self.selects) or self._ids.first_copy(logged)

    async def follow(self, runner: Runner, reader: EventReader) -> None:
        """Make one run after the other, until cancelled."""
        reader.recover()
        while True:
            reader.wake.clear()
            taken = await reader.take(reader.end)
            if reader.missed and (on_missed := self.given.on_missed):
                if taken:
                    reader.undo_take(taken)
                await reader.run([], partial(self._report_losses, on_missed))
            elif taken:
                await reader.run([taken], partial(self._handle, taken.event))
            else:
                reader.save_progress()
                runner.note_idle()
                await reader.wake.wait()

    async def _handle(self, event: FiredEvent, _missed: int, begin: Begin) -> Receipt:
        await begin()
        return await self._call(self.given.handler, event)

    async def _report_losses(
        self, on_missed: Callable[[int], object], missed: int, _begin: Begin
    ) -> Receipt:
        """Skip `begin`, so that the next start reports them again if this is interrupted."""
        return await self._call(on_missed, missed)

    async def _call(self, function: Callable[[Any], object], argument: object) -> Receipt:
        run = self.run = Run("event", self.given.name)
        # In a task of its own, a function cannot change the reader's context or cancel the reader.
        self.call = start_task(self._caller.call(function, argument, run))
        try:
            await self.call
        except (Exception, asyncio.CancelledError) as error:
            if is_cancelled(error):
                raise
            if isinstance(error, NoThreadError) and not run.has_begun:
                text = "event handler cannot run event=%s error=%s"
                log.warning(text, Value(self.given.name), Value(error))
                raise NotStartedError(str(error)) from error
            self._stats["handlers_failed"] += 1
            log.exception("event handler failed event=%s", Value(self.given.name))
            raised = error.__cause__ if isinstance(error, ExitError) else error
            # The text may hold secrets, and a receipt goes to any member that asks.
            text = "".join(format_exception_only(raised)) if self.given.send_error else ""
            return failure(text or type(raised).__name__)
        return HANDLED


def _identity(name: str) -> str:
    """Return the hash that names a handler's progress file. It is part of the stored format."""
    return blake2b(name.encode("utf-8", "surrogatepass"), digest_size=12).hexdigest()
