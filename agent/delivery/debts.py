"""Which datacenters have yet to get a retained event that was fired for all of them.

If a datacenter gives no answer to ``?dc=*&retain``, the caller's datacenter, the event's *home*, owes
it the event. That is a *debt*. `agent.datacenters.payments` pays it, and this module only keeps the books:

    owed --> fired        the other datacenter has the event
         --> withdrawn    home no longer wants it there
         --> skipped      the other datacenter has a newer event, or refuses this one

A debt holds no payload. It counts only while home retains its event, so replacing or forgetting that
event cancels the debt, and there is at most one for each name, selector and datacenter.

Each agent of home stores all debts in ``events/debts``. A change travels as a *note*: a Consul event
that selects nobody, with the debts under a key that no client can set. Notes can be merged in any
order. A member that joins or returns may lack some, so one of the agents then repeats the unpaid
ones. A quick rebuild shows as no join, so they are also repeated now and then while anything is owed.
"""

import asyncio
import json
import logging
import random
import time
import uuid
from contextlib import suppress
from enum import StrEnum
from itertools import batched
from math import inf
from typing import NamedTuple
lazy from collections.abc import Callable, Iterable
lazy from pathlib import Path

from agent.logs.lines import Value
from gossip.consul_events import EVENT_PREFIX, VERSION
from gossip.errors import GossipError, WireError
from gossip.system.record_file import RecordFile
from gossip.system.records import from_data, to_data
from gossip.wire import codec
lazy from gossip.aio import Cluster
lazy from gossip.events import UserEvent
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["NOTE", "UNLISTED", "Debt", "Debts", "Skip", "State"]

log = logging.getLogger(__name__)

_NAME, _KEY = "_debts", "db"
NOTE = EVENT_PREFIX + _NAME
"""The gossiped name of a note."""
UNLISTED = "*"
"""Stands for all other datacenters while no server has listed them."""
MAX_DEBTS = 16384
"""That is 64 datacenters for each retained event. Further debts are dropped with a warning."""
NOTE_DEBTS = 256
"""The most debts in one note."""
MAX_REASON = 300
"""Characters of a reason, which another datacenter may have written."""
UNRETAINED_GRACE = 600.0
"""Seconds for which a debt is kept without its event. A note can arrive before the event."""
REPEAT_DELAY = 1.0
"""Seconds from a join until a server or sender repeats the notes. The others wait three times as long."""
REPEAT_SPREAD = 0.1
"""Further seconds for each member of the pool, over which those others are spread."""


class State(StrEnum):
    """What has become of a debt."""

    OWED = "owed"
    FIRED = "fired"
    WITHDRAWN = "withdrawn"
    SKIPPED = "skipped"


class Debt(NamedTuple):
    """The state of one event in one other datacenter. It is stored and sent as JSON, so rename no field.

    Attributes:
        reason: why it was withdrawn or skipped.
        request: counts the client's requests that have left this debt. A retry opens an ended one again.
        sender: the agent that took the last of those requests.
        has_token: that request had a token, which only the sender's process knows.
        is_unambiguous: that request had ``?unambiguous``, which each datacenter applies to its members.
        fired_at: the Unix time of the event's first fire, by this datacenter's clocks. A datacenter that
            gets an event late keeps that in a record under its own name.
    """

    name: str
    id: str
    datacenter: str
    state: State = State.OWED
    reason: str = ""
    request: int = 0
    sender: str = ""
    has_token: bool = False
    is_unambiguous: bool = False
    fired_at: float | None = None

    def ended(self, state: State, reason: str = "") -> Debt:
        """Return the debt with an outcome."""
        return self._replace(state=state, reason=reason[:MAX_REASON])


class Skip(NamedTuple):
    """A retained event that a datacenter will not get by itself."""

    id: str
    name: str
    datacenter: str
    reason: str


class _Note(NamedTuple):
    debts: tuple[Debt, ...] = ()


def _precedence(debt: Debt) -> tuple[bool, int, bool, float, str]:
    """Of two records of a debt, the greater holds. Its text only breaks ties."""
    date = inf if debt.fired_at is None else debt.fired_at
    return debt.state is State.FIRED, debt.request, debt.state is not State.OWED, -date, repr(debt)


def _are_paid(debts: Iterable[Debt]) -> bool:
    return all(debt.state is State.FIRED for debt in debts)


class Debts:
    """The debts of this agent's datacenter.

    Attributes:
        version: changes with any debt.
    """

    def __init__(self, cluster: Cluster, path: Path | None, *, is_server: bool) -> None:
        self.version = 0
        self._cluster = cluster
        self._is_server = is_server
        self._debts: dict[tuple[str, str], dict[str, Debt]] = {}  # by name and ID, and datacenter
        self._heard_at: dict[tuple[str, str], float] = {}
        self._tokens: dict[tuple[str, str], str] = {}  # never stored or sent to a member
        self._count = 0
        self._file = RecordFile(path, Debt, self._all)
        self._listeners: list[Callable[[], object]] = []
        self._changed = asyncio.Event()  # a debt or a retained event
        self._to_repeat: set[Debt] = set()  # no note has had them since the last join
        self._is_wanted = asyncio.Event()

    async def open(self) -> None:
        """Load the debts of the last start."""
        await self._file.load(self._merge)

    async def close(self) -> None:
        """Write what is left. Idempotent."""
        await self._file.close()

    # Reading

    def of(self, name: str, ident: str) -> dict[str, Debt]:
        """Return the debts of an event by datacenter."""
        return dict(self._debts.get((name, ident), {}))

    def date_of(self, name: str, ident: str) -> float:
        """Return the Unix time at which an event was first fired. It is infinite if no debt knows."""
        dates = (one.fired_at for one in self._debts.get((name, ident), {}).values())
        return min((date for date in dates if date is not None), default=inf)

    def retained(self, state: State) -> list[tuple[RetainedEvent, Debt]]:
        """Return the debts in a state whose events are still retained. Older events come first."""
        if not self._debts:
            return []
        return [
            (event, debt)
            for event in self._cluster.internals.retained_events.table.events()
            for debt in self._debts.get((event.name, event.id), {}).values()
            if debt.state is state
        ]

    def skips(self) -> list[Skip]:
        """Return what an operator has to know."""
        skipped = self.retained(State.SKIPPED)
        return [Skip(one.id, one.name, one.datacenter, one.reason) for _, one in skipped]

    def token_for(self, debt: Debt) -> str:
        """Return the token of a debt's request, if this process took it. Otherwise it is empty."""
        is_ours = debt.sender == self._cluster.config.name
        return self._tokens.get((debt.name, debt.id), "") if is_ours else ""

    def listen(self, callback: Callable[[], object]) -> None:
        """Have a function called whenever `retained` may have changed."""
        self._listeners.append(callback)

    # Changing

    def new(self, like: Debt, datacenters: Iterable[str], token: str) -> list[Debt]:
        """Return the debts of a request that has missed some datacenters, to `record` them at once."""
        self._tokens[like.name, like.id] = token
        earlier = self.of(like.name, like.id).values()
        debt = like._replace(
            request=1 + max((one.request for one in earlier), default=0),
            sender=self._cluster.config.name,
            has_token=bool(token),
        )
        return [debt._replace(datacenter=name) for name in sorted(datacenters)]

    async def record(self, debts: Iterable[Debt]) -> None:
        """Store those debts that are news, and tell the other members."""
        if news := self._take(debts):
            for debt in news:
                _log_change(debt)
            events = dict.fromkeys((debt.name, debt.id) for debt in news)
            await self._send([debt for key in events for debt in self.of(*key).values()])
            await self._file.written()

    def read(self, event: UserEvent) -> None:
        """Merge a note. An event of that name without the key is a client's, and means nothing."""
        with suppress(WireError, codec.FieldError, ValueError, RecursionError):
            fields = codec.decode_fields(event.payload, "note")
            debts = from_data(_Note, json.loads(codec.raw(fields, _KEY.encode()))).debts
            self._take(debts)
            self._to_repeat.difference_update(debts)
            known = {self.of(one.name, one.id).get(one.datacenter, one) for one in debts}
            self._repeat(known.difference(debts))  # its sender has missed these outcomes

    def want_notes(self) -> None:
        """Have the notes repeated soon, because a member may lack some."""
        if self._debts:
            open_ones = (
                one.values() for one in self._debts.values() if not _are_paid(one.values())
            )
            self._repeat(debt for debts in open_ones for debt in debts)

    def _repeat(self, debts: Iterable[Debt]) -> None:
        self._to_repeat.update(debts)
        if self._to_repeat:
            self._is_wanted.set()

    def _take(self, debts: Iterable[Debt]) -> list[Debt]:
        news = [debt for debt in debts if self._merge(debt)]
        if news:
            self._file.add(news, sync=True)
            self.version += 1
            self._changed.set()
        return news

    def _merge(self, debt: Debt) -> bool:
        """Return whether a record is news."""
        key = debt.name, debt.id
        known = self._debts.get(key, {}).get(debt.datacenter)
        if known is None and self._count >= MAX_DEBTS:
            log.warning("debt dropped, because there are too many name=%s", Value(debt.name))
            return False
        self._heard_at[key] = time.monotonic()
        if known is not None and _precedence(debt) <= _precedence(known):
            return False
        self._count += known is None
        self._debts.setdefault(key, {})[debt.datacenter] = debt
        return True

    def _all(self) -> list[Debt]:
        return [debt for debts in self._debts.values() for debt in debts.values()]

    async def _send(self, debts: Iterable[Debt]) -> None:
        """A note that cannot be sent now is repeated at the next join, as after our restart."""
        for part in batched(debts, NOTE_DEBTS, strict=False):
            data = json.dumps(to_data(_Note(part)), separators=(",", ":")).encode()
            fields = {"ID": str(uuid.uuid4()), "n": _NAME, "nf": "^$", "v": VERSION, _KEY: data}
            try:
                body = codec.pack_current(fields)
                await self._cluster.firing.send(NOTE, body, coalesce=False, large=True)
            except GossipError as error:
                log.warning("other members are not told of a debt error=%s", Value(error))

    # Tasks

    async def follow(self) -> None:
        """Tell the listeners of changes, and drop the debts of former events. It runs until cancelled."""
        followers = self._cluster.internals.retained_events.followers
        while True:
            while not self._debts:
                self._changed.clear()
                await self._changed.wait()
            followers.append(self._changed)
            try:
                await self._follow_retained()
            finally:
                followers.remove(self._changed)

    async def _follow_retained(self) -> None:
        """Return when no debt is left."""
        while self._debts:
            self._changed.clear()
            self._drop_needless()
            for listener in self._listeners:
                listener()
            await self._changed.wait()

    def _drop_needless(self) -> None:
        table = self._cluster.internals.retained_events.table
        retained = {(event.name, event.id) for event in table.events()}
        owed = {(debt.name, debt.id) for _, debt in self.retained(State.OWED)}
        self._tokens = {key: token for key, token in self._tokens.items() if key in owed}
        before = time.monotonic() - UNRETAINED_GRACE
        if old := [key for key in self._debts.keys() - retained if self._heard_at[key] < before]:
            for key in old:
                self._count -= len(self._debts.pop(key))
                del self._heard_at[key]
            self._file.rewrite()

    async def repeat_notes(self) -> None:
        """Repeat the notes when they are wanted, unless another agent is first. It runs until cancelled."""
        while True:
            await self._is_wanted.wait()
            self._is_wanted.clear()
            await asyncio.sleep(self._delay())
            debts = (debt for state in State for _, debt in self.retained(state))
            wanted = [debt for debt in debts if debt in self._to_repeat]
            self._to_repeat.clear()
            await self._send(wanted)

    def _delay(self) -> float:
        if self._is_server or self._tokens:
            return random.uniform(1, 2) * REPEAT_DELAY
        return 3 * REPEAT_DELAY + random.uniform(0, REPEAT_SPREAD * len(self._cluster.members()))


def _log_change(debt: Debt) -> None:
    is_amiss = debt.state in {State.OWED, State.SKIPPED}
    log.log(
        logging.WARNING if is_amiss else logging.INFO,
        "retained event for another datacenter state=%s name=%s id=%s dc=%s%s",
        debt.state,
        Value(debt.name),
        debt.id,
        Value(debt.datacenter),
        f" reason={Value(debt.reason)}" if debt.reason else "",
    )
