"""What the readers of ``/v1/event/retained`` share: the state that they list, and the wait for the next.

While any reader waits, one task follows the keeper. It wakes the readers of the names that have
changed, and each of those compares its own answer. An event that is not retained costs them nothing.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, NamedTuple
from weakref import WeakKeyDictionary

from agent.delivery.answers import NOT_JOINED
from gossip.system.tasks import Tasks
from gossip.system.waiters import Waiters

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from agent.agent import Agent
    from gossip.retained.keeper import Keeper
    from gossip.wire.retained import RetainedEvent

__all__ = ["RetainedState", "doubt_of", "retained_state"]

log = logging.getLogger(__name__)

NOT_FETCHED = "the agent has yet to fetch the pool's retained events"
DOUBT_INTERVAL = 0.5
"""Seconds between looks at `Caveats`. Joins, fetches and files change them without a notification."""


class Caveats(NamedTuple):
    """Why a list may be incomplete. `doubt` is from `doubt_of`, and the rest from the keeper."""

    doubt: str = ""
    loss: str = ""
    aside_reason: str = ""
    aside: Sequence[RetainedEvent] = ()


async def doubt_of(agent: Agent, join_wait: float) -> str:
    """Wait a while until the agent knows its pool and what that retains. Say why it does not."""
    if not await agent.seeds.joined(join_wait):
        return NOT_JOINED
    return "" if await agent.cluster.internals.keeper.up_to_date() else NOT_FETCHED


class RetainedState:
    """One agent's retained events, as of the last `refresh`.

    Attributes:
        caveats: why they may be incomplete.
        version: changes whenever an answer may have.
    """

    def __init__(self) -> None:
        self.caveats = Caveats()
        self.version = 0
        self._source: object = None  # the keeper's state that the lists were made from
        self._named: dict[str, list[RetainedEvent]] = {}  # all are also under ""
        self._selects: dict[RetainedEvent, bool] = {}  # of the events that have been read
        self._readers: Counter[str] = Counter()
        self._waiters: Waiters[str] = Waiters()
        self._tasks = Tasks(log)
        self._follower: asyncio.Task[None] | None = None

    @property
    def waiting(self) -> int:
        """The number of blocked readers."""
        return len(self._waiters)

    def refresh(self, keeper: Keeper, doubt: str) -> None:
        """Catch up with the keeper, and wake the readers whose answer may have changed."""
        caveats = Caveats(doubt, keeper.loss(), keeper.aside.reason, keeper.aside.events)
        source = keeper.changes, keeper.table.digest
        if (source, caveats) == (self._source, self.caveats):
            return
        before = self._read_by_waiters()
        self._named, self._selects = _by_name(keeper.table.events()), {}
        self._apply_selectors(keeper, [one for name in self._readers for one in self.events(name)])
        after = self._read_by_waiters()
        names = {name for name in self._readers if before[name] != after[name]}
        if caveats != self.caveats or caveats.aside or keeper.dropped:  # these are not kept by name
            names = set(self._readers)
        self.caveats = caveats
        self._source = source
        self.version += 1
        for name in sorted(names):
            self._waiters.wake(name)

    def events(self, name: str) -> list[RetainedEvent]:
        """Return the events of a name, or with "" all, oldest first."""
        return self._named.get(name, [])

    def local(self, keeper: Keeper, name: str) -> list[RetainedEvent]:
        """Return those of the `events` that select this agent."""
        events = self.events(name)
        self._apply_selectors(keeper, events)
        return [event for event in events if self._selects[event]]

    def _apply_selectors(self, keeper: Keeper, events: Iterable[RetainedEvent]) -> None:
        """This is the costly part of a change, so it is done only for the events that are read."""
        if unknown := {event for event in events if event not in self._selects}:
            selected = set(keeper.selected(list(unknown)))
            self._selects |= {event: event in selected for event in unknown}

    def _read_by_waiters(self) -> dict[str, list[tuple[RetainedEvent, bool | None]]]:
        """Return what the answers for each awaited name depend on."""
        return {
            name: [(event, self._selects.get(event)) for event in self.events(name)]
            for name in self._readers
        }

    async def wait(self, name: str, deadline: float) -> bool:
        """Within `following`, wait for a change. Return False at `deadline`, on the loop's clock."""
        return await self._waiters.wait(name, deadline)

    @contextmanager
    def following(self, agent: Agent, name: str) -> Iterator[None]:
        """Keep the state current during the block, for a reader of one name, or with "" of all."""
        if self._follower is None:
            self._follower = self._tasks.spawn(self._follow(agent))
        self._readers[name] += 1
        try:
            yield
        finally:
            self._readers[name] -= 1
            if not self._readers[name]:
                del self._readers[name]
            if not self._readers and self._follower is not None:
                self._follower.cancel()
                self._follower = None

    async def _follow(self, agent: Agent) -> None:
        keeper = agent.cluster.internals.keeper
        changed = asyncio.Event()
        keeper.followers.append(changed)
        try:
            while True:
                changed.clear()
                self.refresh(keeper, await doubt_of(agent, 0))
                with suppress(TimeoutError):
                    async with asyncio.timeout(DOUBT_INTERVAL):
                        await changed.wait()
        finally:
            keeper.followers.remove(changed)


def _by_name(events: list[RetainedEvent]) -> dict[str, list[RetainedEvent]]:
    named: dict[str, list[RetainedEvent]] = {}
    for event in events:
        named.setdefault(event.name, []).append(event)
    return named | {"": events}


_BY_KEEPER: WeakKeyDictionary[Keeper, RetainedState] = WeakKeyDictionary()


def retained_state(keeper: Keeper) -> RetainedState:
    """Return what the readers of one agent's retained events share."""
    return _BY_KEEPER.get(keeper) or _BY_KEEPER.setdefault(keeper, RetainedState())
