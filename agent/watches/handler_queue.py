"""Orders the runs of one Serf event handler.

User events stay in the log until their turn. Only member changes and the ends of bursts are queued,
each with the position that the log had at that moment. A busy handler therefore gets the same runs,
in the same order, as a fast one. After a restart, all coalescable events that wait are one burst.

A member change whose handler does not start is tried again, like a user event and for as long.
"""

import asyncio
from collections import deque
from functools import partial
from typing import NamedTuple
lazy from collections.abc import Awaitable, Callable, Iterable, Sequence

from agent.watches.serf_handlers import event_variables, user_event
from gossip.handlers.event_reader import warn_missed
from gossip.handlers.runner import NotStartedError
from gossip.system.tasks import is_cancelled
lazy from agent.watches.plan_runner import PlanRunner
lazy from agent.watches.serf_handlers import Invocation
lazy from gossip.handlers.event_reader import Begin, EventReader
lazy from gossip.handlers.selection import Taken
lazy from gossip.wire.receipt import Receipt

__all__ = ["Change", "HandlerQueue"]

QUEUE = 4096
"""Limit on waiting member changes, and on waiting bursts. The oldest change is dropped, and the
oldest burst joins the next."""


class Change(NamedTuple):
    """A member change, and the position that the log had when it arrived."""

    position: int
    arrived_at: float
    call: Invocation


class HandlerQueue:
    """What waits for one handler. `reader` is None if the plan takes no user events.

    `retention` is the age in seconds at which a change is given up if the handler does not start.
    `inherited` are the changes that waited for a removed handler.
    """

    def __init__(
        self,
        runner: PlanRunner,
        reader: EventReader | None,
        handle: Callable[[Invocation], Awaitable[Receipt]],
        retention: float,
        inherited: Iterable[Change] = (),
    ) -> None:
        self._runner = runner
        self._reader = reader
        self._handle = handle
        self._retention = retention
        self._clock = asyncio.get_running_loop().time
        self._wake = reader.wake if reader else asyncio.Event()
        self._changes: deque[Change] = deque(inherited, maxlen=QUEUE)
        self._handed_over: set[int] = set()  # the IDs of the changes that an heir runs
        self._bursts: deque[int] = deque(maxlen=QUEUE)
        self._dropped = 0
        self._started: Change | None = None
        runner.count_changes = self._count_changes
        self.end_burst()

    def put(self, call: Invocation) -> None:
        """Queue a member change, if the plan takes it."""
        if self._wants(call):
            self._dropped += len(self._changes) == QUEUE
            self._changes.append(
                Change(self._reader.end if self._reader else 0, self._clock(), call)
            )
            self._wake.set()

    def close(self) -> None:
        """Report the member changes that will get no run."""
        lost = self._dropped + len(self._changes) - len(self._handed_over)
        self._warn(lost, "stopped before these member events had a run")

    def waiting(self, kind: str) -> list[Change] | None:
        """Return the changes of a kind that have not begun, or None if the plan takes none."""
        if not any(one.takes(kind, "") for one in self._runner.plan.filters):
            return None
        return [one for one in self._changes if one.call.kind == kind and one is not self._started]

    def hand_over(self, changes: Sequence[Change]) -> None:
        """Leave changes to an heir, after the runner's `stop`."""
        self._handed_over.update(map(id, changes))

    def end_burst(self) -> None:
        """Let the coalescable events that the log has now be handled."""
        if self._reader and not (self._bursts and self._bursts[-1] == self._reader.end):
            self._bursts.append(self._reader.end)
            self._wake.set()

    async def run(self) -> None:
        """Run the handler for one event after the other, until cancelled."""
        reader, changes, bursts = self._reader, self._changes, self._bursts
        if reader:
            reader.recover()
        while True:
            self._wake.clear()
            if bursts and reader and not (changes and changes[0].position < bursts[0]):
                await self._run_burst(reader)
            elif changes:
                if reader:
                    await self._read(reader, changes[0].position)
                await self._run_change()
            else:
                if reader:
                    await self._read(reader, reader.end)
                self._runner.note_idle()
                await self._wake.wait()

    async def _run_burst(self, reader: EventReader) -> None:
        end = self._bursts.popleft()
        try:
            await self._read(reader, end)
            await self._flush(reader)
        except Exception:
            if len(self._bursts) < QUEUE:  # otherwise it joins the next
                self._bursts.appendleft(end)
            raise

    async def _run_change(self) -> None:
        """Make one attempt with the oldest change. It stays queued if the handler does not start."""
        dropped, self._dropped = self._dropped, 0
        self._warn(dropped, "the handler is too slow for member events")
        change, runner = self._changes[0], self._runner
        runner.holdup.hold(change.arrived_at)
        self._started = change
        try:
            if not self._wants(change.call):
                self._warn(1, "its edited filter excludes this member event")
            elif not await runner.run(partial(self._handle, change.call), while_leaving=True):
                self._warn(1, "the handler was interrupted in a member event")
        except NotStartedError:
            self._started = None
            if (left := change.arrived_at + self._retention - self._clock()) > 0:
                await runner.pause(left)
                return
            self._warn(1, "a member event expired while the handler could not be started")
        except Exception, asyncio.CancelledError:
            if not is_cancelled():  # the handler may have run, so a restart must skip it
                self._remove(change)
                self._warn(1, "an internal error interrupted a member event")
            raise
        self._remove(change)

    def _remove(self, change: Change) -> None:
        if self._changes[0] is change:
            self._changes.popleft()
        else:  # it left the full queue during its run
            self._dropped -= 1

    async def _read(self, reader: EventReader, until: int) -> None:
        """Handle or delay the user events up to a position."""
        while True:
            if taken := await reader.take(until):
                await reader.run([taken], partial(self._handle_event, taken))
            elif reader.must_flush:
                await self._flush(reader)
            else:
                break
        reader.save_progress()

    async def _flush(self, reader: EventReader) -> None:
        while taken := await reader.take_delayed():
            await reader.run([taken], partial(self._handle_event, taken))

    async def _handle_event(self, taken: Taken, missed: int, begin: Begin) -> Receipt:
        event, variables = taken.event, event_variables(taken)
        await begin()
        return await self._handle(
            user_event(event.name, event.ltime, event.payload, missed, variables)
        )

    def _count_changes(self) -> int:
        waiting = (one for one in self._changes if one is not self._started)
        return sum(self._wants(one.call) for one in waiting) - len(self._handed_over)

    def _wants(self, call: Invocation) -> bool:
        return any(one.takes(call.kind, call.name) for one in self._runner.plan.filters)

    def _warn(self, count: int, reason: str) -> None:
        warn_missed(self._runner.holdup.name, count, reason)
