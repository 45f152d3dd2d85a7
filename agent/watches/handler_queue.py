"""Orders the runs of one Serf event handler.

User events stay in the log until their turn. Only member changes and the ends of bursts are queued,
each with the position that the log had at that moment. A busy handler therefore gets the same runs,
in the same order, as a fast one. After a restart, all coalescable events that wait are one burst.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from typing import TYPE_CHECKING

from agent.watches.event_reader import warn_missed
from agent.watches.serf_handlers import user_event
from gossip.serf.coalesce import MAX_USER_EVENTS

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from agent.model.watches import Plan
    from agent.watches.event_reader import EventReader, Taken
    from agent.watches.serf_handlers import Invocation
    from gossip.wire.receipt import Receipt

__all__ = ["HandlerQueue"]

QUEUE = 4096
"""Limit on waiting member changes, and on waiting bursts. The oldest change is dropped, and the
oldest burst joins the next."""


class HandlerQueue:
    """What waits for one handler. `reader` is None if the plan takes no user events."""

    def __init__(
        self,
        plan: Plan,
        reader: EventReader | None,
        handle: Callable[[Invocation], Awaitable[Receipt]],
    ) -> None:
        self._plan = plan
        self._reader = reader
        self._handle = handle
        self._wake = reader.wake if reader else asyncio.Event()
        self._changes: deque[tuple[int, Invocation]] = deque(maxlen=QUEUE)
        self._bursts: deque[int] = deque(maxlen=QUEUE)
        self._dropped = 0
        self.end_burst()

    def put(self, change: Invocation) -> None:
        """Queue a member change."""
        self._dropped += len(self._changes) == QUEUE
        self._changes.append((self._reader.end if self._reader else 0, change))
        self._wake.set()

    def end_burst(self) -> None:
        """Let the coalescable events that the log has now be handled."""
        if self._reader and not (self._bursts and self._bursts[-1] == self._reader.end):
            self._bursts.append(self._reader.end)
            self._wake.set()

    async def run(self) -> None:
        """Run the handler for one event after the other, until cancelled."""
        reader, changes, bursts = self._reader, self._changes, self._bursts
        if reader:
            restored, reader.delayed = reader.delayed, []
            for taken in restored:
                _coalesce(reader.delayed, taken)
        while True:
            self._wake.clear()
            if bursts and reader and not (changes and changes[0][0] < bursts[0]):
                await self._read(reader, bursts.popleft())
                await self._flush(reader)
            elif changes:
                position, change = changes.popleft()
                if reader:
                    await self._read(reader, position)
                dropped, self._dropped = self._dropped, 0
                warn_missed(self._plan, dropped, "the handler is too slow for member events")
                await self._handle(change)
            else:
                if reader:
                    await self._read(reader, reader.end)
                await self._wake.wait()

    async def _read(self, reader: EventReader, until: int) -> None:
        """Handle or delay the user events up to a position."""
        while taken := await reader.take(until):
            if not taken.logged.coalesce:
                await reader.run([taken], partial(self._handle_event, taken))
                continue
            _coalesce(reader.delayed, taken)
            if len(reader.delayed) >= MAX_USER_EVENTS:
                await self._flush(reader)
        reader.rest()

    async def _flush(self, reader: EventReader) -> None:
        while reader.delayed:
            taken = reader.delayed.pop(0)
            await reader.run([taken], partial(self._handle_event, taken))

    async def _handle_event(self, taken: Taken, missed: int) -> Receipt:
        event = taken.event
        return await self._handle(user_event(event.name, event.ltime, event.payload, missed))


def _coalesce(delayed: list[Taken], new: Taken) -> None:
    """Add an event. As in Serf, only the highest Lamport time of each name is kept."""
    name, ltime = new.event.name, new.event.ltime
    held = next((one.event.ltime for one in delayed if one.event.name == name), ltime)
    if held < ltime:
        delayed[:] = [one for one in delayed if one.event.name != name]
    if held <= ltime:
        delayed.append(new)
