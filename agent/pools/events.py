"""Consul's user events: encoding, filters and the buffer of recent events.

A Consul event travels in a Serf user event whose name has the prefix ``consul:event:``. The payload
is a msgpack map (current specification) with keys in this order and empty fields omitted::

    ID  UUID, made by the agent that was asked to fire     sf  service filter
    n   name                                               tf  tag filter
    nf  node filter                                        v   version, 1
    p   payload

Each agent applies the filters itself and keeps the last 256 matching events.

A plain Serf event has only a name, a payload and a Lamport time. It is stored with `SERF_VERSION`
and an ID derived from those three values, so all agents give it the same ID.

The index of an event list is derived from the newest event's UUID. Indexes therefore have no order.
"""

from __future__ import annotations

import re
import sys
import uuid
from collections import deque
from dataclasses import dataclass, field
from hashlib import blake2b
from itertools import islice
from typing import TYPE_CHECKING

from agent.patterns import PatternError, compile_pattern, searches
from gossip.errors import GossipError, LimitError, WireError
from gossip.waiters import Waiters
from gossip.wire import codec

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Iterable, Sequence

    from agent.patterns import Pattern
    from agent.store.entries import ServiceEntry

__all__ = [
    "EVENT_PREFIX",
    "RING_SIZE",
    "EventBuffer",
    "EventError",
    "UserEvent",
    "check_event",
    "check_size",
    "decode_event",
    "encode_event",
    "event_index",
    "is_for_us",
    "new_event",
    "serf_event",
]

EVENT_PREFIX = "consul:event:"
"""The prefix of Consul's event names on the gossip layer."""
VERSION = 1
SERF_VERSION = 0
"""Version of a plain Serf event; Consul's own begin with 1."""
SERF_ID = bytes.fromhex("00005e7f")
"""The prefix that identifies the ID of a plain Serf event."""
RING_SIZE = 256
MAX_DROPPED = 16384
"""Dropped events whose names are kept, to count those that a watch has missed."""
SIZE_LIMIT = 512
"""Bytes of prefixed name and encoded event together (Consul's limit, Serf's default)."""
REMOTE_EXEC = "_rexec"
"""The event name of Consul's remote execution. This agent ignores such events."""

_LAYER = "consul event"
_UUID = re.compile("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


class EventError(GossipError, ValueError):
    """An event is invalid. The message matches Consul's."""


@dataclass(slots=True, frozen=True)
class UserEvent:
    """One event as Consul's HTTP API shows it."""

    id: str
    name: str
    payload: bytes = b""
    node_filter: str = ""
    service_filter: str = ""
    tag_filter: str = ""
    version: int = VERSION
    ltime: int = 0
    json: bytes = field(default=b"", init=False, compare=False, repr=False)
    """The event's JSON, cached by the HTTP API when the event is first listed."""


def new_event(
    name: str, payload: bytes = b"", *, node: str = "", service: str = "", tag: str = ""
) -> UserEvent:
    """Create an event with a new ID. Raise `EventError` if it is invalid."""
    event = UserEvent(str(uuid.uuid4()), name, payload, node, service, tag)
    check_event(event)
    return event


def serf_event(name: str, payload: bytes, ltime: int) -> UserEvent:
    """Wrap a plain Serf event. Its ID derives from the three values Serf deduplicates by."""
    data = b"%d\0%s\0%s" % (ltime, name.encode("utf-8", "surrogateescape"), payload)
    ident = uuid.UUID(bytes=SERF_ID + blake2b(data, digest_size=12).digest(), version=5)
    return UserEvent(str(ident), name, payload, version=SERF_VERSION, ltime=ltime)


# Encoding


def encode_event(event: UserEvent) -> bytes:
    """Encode an event as a Serf payload. The Lamport time is not included."""
    fields = {
        "ID": event.id,
        "n": event.name,
        "nf": event.node_filter,
        "p": event.payload,
        "sf": event.service_filter,
        "tf": event.tag_filter,
    }
    kept = {key: value for key, value in fields.items() if value or key in {"ID", "n"}}
    return codec.pack_current(kept | {"v": event.version})


def decode_event(payload: bytes, ltime: int) -> UserEvent:
    """Decode an event. Keys may come in any order, and unknown keys are skipped.

    Raises:
        WireError: the payload is malformed, the name is missing, or the ID is not a UUID (clients
            slice it by position).
    """
    fields = codec.decode_fields(payload, _LAYER)
    try:
        event = UserEvent(
            id=_canonical(codec.text(fields, b"ID")),
            name=codec.text(fields, b"n"),
            payload=codec.raw(fields, b"p"),
            node_filter=codec.text(fields, b"nf"),
            service_filter=codec.text(fields, b"sf"),
            tag_filter=codec.text(fields, b"tf"),
            version=codec.int64(fields, b"v"),
            ltime=ltime,
        )
    except codec.FieldError as error:
        raise WireError(f"{_LAYER}: {error.key!r}: {error.reason}", layer=_LAYER) from None
    if not event.name:
        raise WireError(f"{_LAYER}: it has no name", layer=_LAYER)
    return event


def _canonical(text: str) -> str:
    """Validate a UUID and lowercase it, as clients expect."""
    if not _UUID.fullmatch(text):
        raise WireError(f"{_LAYER}: the id {text[:40]!r} is not a UUID", layer=_LAYER)
    return text.lower()


# Validation and filters


def check_event(event: UserEvent) -> None:
    """Validate an event in Consul's order, raising `EventError` with Consul's message."""
    if not event.name:
        raise EventError("User event missing name")
    if event.tag_filter and not event.service_filter:
        raise EventError("Cannot provide tag filter without service filter")
    for kind, text in (
        ("node", event.node_filter),
        ("service", event.service_filter),
        ("tag", event.tag_filter),
    ):
        if text:
            try:
                compile_pattern(text)
            except PatternError as error:
                raise EventError(f"Invalid {kind} filter: {error}") from None


def check_size(event: UserEvent, body: bytes, limit: int = SIZE_LIMIT) -> None:
    """Raise `LimitError` if the prefixed name and the body exceed the limit, as Consul does."""
    if len(EVENT_PREFIX.encode() + event.name.encode("utf-8", "replace")) + len(body) > limit:
        raise LimitError(f"user event exceeds configured limit of {limit} bytes before encoding")


def is_for_us(event: UserEvent, node: str, services: Iterable[ServiceEntry] = ()) -> bool:
    """Whether an event's filters select this agent.

    The service filter is matched against each service's ID and name. The tag filter must match a
    tag of the same service.

    Raises:
        EventError: a filter does not compile.
    """
    if event.node_filter and not searches(_compile(event.node_filter), node):
        return False
    if not event.service_filter:
        return True
    by_service = _compile(event.service_filter)
    by_tag = _compile(event.tag_filter) if event.tag_filter else None
    return any(
        (searches(by_service, service.id) or searches(by_service, service.service))
        and (by_tag is None or any(searches(by_tag, tag) for tag in service.tags))
        for service in services
    )


def _compile(pattern: str) -> Pattern:
    try:
        return compile_pattern(pattern)
    except PatternError as error:
        raise EventError(str(error)) from None


# Recent events


def event_index(events: Sequence[UserEvent]) -> int:
    """Return the index of an event list: the XOR of the halves of the last event's UUID.

    The index is never 0, which clients read as "no index". An empty list has index 1.
    """
    return _index_of(events[-1] if events else None)


def _index_of(event: UserEvent | None) -> int:
    if event is None:
        return 1
    value = int(event.id.replace("-", ""), 16)
    return (value >> 64) ^ (value & 0xFFFF_FFFF_FFFF_FFFF) or 1


class EventBuffer:
    """The last `size` events, oldest first, with blocking queries for the list endpoint.

    Attributes:
        count: the number of events ever appended. A stream uses it as its position.
        listeners: set by each new event.
    """

    def __init__(self, size: int = RING_SIZE) -> None:
        self._ring: deque[UserEvent] = deque(maxlen=size)
        self._dropped: deque[str] = deque(maxlen=MAX_DROPPED)
        self._run = uuid.uuid4().hex[:12]
        self._waiters: Waiters[str] = Waiters()
        self.count = 0
        self.listeners: set[asyncio.Event] = set()

    def __len__(self) -> int:
        return len(self._ring)

    @property
    def waiting(self) -> int:
        """The number of blocked queries."""
        return len(self._waiters)

    def append(self, event: UserEvent) -> None:
        """Add an event, dropping the oldest if the buffer is full."""
        changed = {event.name, ""}
        if len(self._ring) == self._ring.maxlen:
            changed.add(self._ring[0].name)  # its list may be empty now
            self._dropped.append(sys.intern(self._ring[0].name))
        self._ring.append(event)
        for name in changed:
            self._waiters.wake(name)
        self.count += 1
        for listener in self.listeners:
            listener.set()

    def since(self, count: int) -> list[UserEvent] | None:
        """Return the events after the first `count`, or None if some have been dropped."""
        new = self.count - count
        return None if new > len(self._ring) else [self._ring[i] for i in range(-new, 0)]

    @property
    def position(self) -> str:
        """The end of the list as ``RUN-COUNT``. RUN differs after a restart."""
        return f"{self._run}-{self.count}"

    def missed(self, position: str, wanted: Callable[[str], bool] | None) -> int:
        """Count the events that came after a position and have been dropped already.

        Any other text than a position of this run stands for its start. `wanted` selects events by
        name, among the last `MAX_DROPPED`; None counts all.
        """
        found = re.fullmatch(f"{self._run}-([0-9]{{1,18}})", position)
        dropped = max(self.count - len(self._ring) - (int(found[1]) if found else 0), 0)
        if wanted is None:
            return dropped
        return sum(map(wanted, islice(reversed(self._dropped), dropped)))

    def count_at(self, index: int) -> int | None:
        """Return `count` as it was when the list had this index, or None if that is unknown."""
        for count, event in enumerate(self._ring, self.count - len(self._ring) + 1):
            if _index_of(event) == index:
                return count
        return 0 if index == _index_of(None) else None

    def recent(self, name: str = "") -> list[UserEvent]:
        """The events called exactly `name`, or all of them."""
        return [event for event in self._ring if event.name == name] if name else list(self._ring)

    def index(self, name: str = "") -> int:
        """The index of `recent(name)`."""
        newest = (event for event in reversed(self._ring) if not name or event.name == name)
        return _index_of(next(newest, None))

    async def query(
        self,
        name: str = "",
        *,
        index: int = 0,
        wait: float = 0.0,
        missed: Callable[[], int] = lambda: 0,
    ) -> tuple[list[UserEvent], int]:
        """Return the events called `name` and their index, once it differs from `index`.

        Returns the unchanged list after `wait` seconds, or immediately if `index` is 0. Events with
        other names neither end nor extend the wait. It also ends if `missed` counts an event: a
        burst can add and drop one without changing the index.
        """
        if index:
            await self._waiters.until(name, lambda: self.index(name) != index or missed() > 0, wait)
        events = self.recent(name)
        return events, event_index(events)
