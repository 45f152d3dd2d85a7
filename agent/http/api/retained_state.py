"""What the readers of ``/v1/event/retained`` share: the state that they list, and the wait for the next.

While any reader waits, one task follows `RetainedEvents`. It wakes the readers of the names that have
changed, and each of those compares its own answer. An event that is not retained costs them nothing.
"""

import asyncio
import logging
from collections import Counter
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary
lazy from collections.abc import Iterable, Iterator, Sequence

from agent.delivery.answers import NOT_JOINED
from agent.monitoring.reach import has_lost_all_peers
from gossip.system.tasks import Tasks
from gossip.system.waiters import Waiters
lazy from agent.agent import Agent
lazy from gossip.retained.retained_events import RetainedEvents
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["RetainedState", "doubt_of", "retained_state", "warn_if_cut_off"]

log = logging.getLogger(__name__)

NOT_FETCHED = "the agent has yet to fetch the pool's retained events"
CUT_OFF = (
    "This agent has lost contact with all other members. If they still run, they lack this change, "
    "and one of theirs may replace it. Check `gossip events -retained` when the members are back."
)
DOUBT_INTERVAL = 0.5
"""Seconds between looks at `Caveats`. Joins, fetches and files change them without a notification."""


class Caveats(NamedTuple):
    """Why a list may be incomplete.

    `doubt` is from `doubt_of`. An agent that `is_cut_off` has had the pool's events, but may have missed
    a change since. The other fields are from `RetainedEvents`.
    """

    doubt: str = ""
    is_cut_off: bool = False
    loss: str = ""
    aside_reason: str = ""
    aside: "Sequence[RetainedEvent]" = ()


async def doubt_of(agent: Agent, join_wait: float) -> str:
    """Wait a while until the agent knows its pool and what that retains. Say why it does not."""
    if not await agent.seeds.joined(join_wait):
        return NOT_JOINED
    return "" if await agent.cluster.internals.retained_events.up_to_date() else NOT_FETCHED


def warn_if_cut_off(agent: Agent, fields: dict[str, Any]) -> None:
    """Add a ``Warning`` to the answer to a change of the retained events, if it may reach nobody."""
    if has_lost_all_peers(agent.lan):
        fields["Warning"] = f"{CUT_OFF} {fields.get('Warning', '')}".rstrip()


class RetainedState:
    """One agent's retained events, as of the last `refresh`.

    Attributes:
        caveats: why they may be incomplete.
        version: changes whenever an answer may have.
    """

    def __init__(self) -> None:
        self.caveats = Caveats()
        self.version = 0
        self._source: object = None  # the state of `RetainedEvents` that the lists were made from
        self._debts = 0  # `Debts.version`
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

    def refresh(self, agent: Agent, doubt: str) -> None:
        """Catch up with the table, and wake the readers whose answer may have changed."""
        retained_events = agent.cluster.internals.retained_events
        caveats = Caveats(
            doubt,
            has_lost_all_peers(agent.lan),
            retained_events.loss(),
            retained_events.aside.reason,
            retained_events.aside.events,
        )
        source = retained_events.changes, retained_events.table.digest
        debts = agent.debts.version
        if (source, caveats, debts) == (self._source, self.caveats, self._debts):
            return
        before = self._read_by_waiters()
        self._named, self._selects = _by_name(retained_events.table.events()), {}
        self._apply_selectors(
            retained_events, [one for name in self._readers for one in self.events(name)]
        )
        after = self._read_by_waiters()
        names = {name for name in self._readers if before[name] != after[name]}
        has_news = caveats != self.caveats or debts != self._debts
        if has_news or caveats.aside or retained_events.dropped:  # these are not kept by name
            names = set(self._readers)
        self.caveats = caveats
        self._debts = debts
        self._source = source
        self.version += 1
        for name in sorted(names):
            self._waiters.wake(name)

    def events(self, name: str) -> list[RetainedEvent]:
        """Return the events of a name, or with "" all, oldest first."""
        return self._named.get(name, [])

    def local(self, retained_events: RetainedEvents, name: str) -> list[RetainedEvent]:
        """Return those of the `events` that select this agent."""
        events = self.events(name)
        self._apply_selectors(retained_events, events)
        return [event for event in events if self._selects[event]]

    def _apply_selectors(
        self, retained_events: RetainedEvents, events: Iterable[RetainedEvent]
    ) -> None:
        """This is the costly part of a change, so it is done only for the events that are read."""
        if unknown := {event for event in events if event not in self._selects}:
            selected = set(retained_events.selected(list(unknown)))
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
        retained_events = agent.cluster.internals.retained_events
        changed = asyncio.Event()
        retained_events.followers.append(changed)
        try:
            while True:
                changed.clear()
                self.refresh(agent, await doubt_of(agent, 0))
                with suppress(TimeoutError):
                    async with asyncio.timeout(DOUBT_INTERVAL):
                        await changed.wait()
        finally:
            retained_events.followers.remove(changed)


def _by_name(events: list[RetainedEvent]) -> dict[str, list[RetainedEvent]]:
    named: dict[str, list[RetainedEvent]] = {}
    for event in events:
        named.setdefault(event.name, []).append(event)
    return named | {"": events}


_STATES: WeakKeyDictionary[RetainedEvents, RetainedState] = WeakKeyDictionary()


def retained_state(retained_events: RetainedEvents) -> RetainedState:
    """Return what the readers of one agent's retained events share."""
    return _STATES.get(retained_events) or _STATES.setdefault(retained_events, RetainedState())
