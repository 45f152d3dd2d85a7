"""The retained events of one member: a last-writer-wins map with tombstones. It does no I/O.

The entry of the highest rank wins, so members agree whatever the order of merges. A tombstone has
the rank of the event that it replaces. It therefore beats that event and all older ones, but not one
that was retained meanwhile on the other side of a partition.
"""

from hashlib import blake2b
lazy from collections.abc import Collection, Iterable

from gossip.consul_events import (
    SERF_ID,
    SERF_VERSION,
    VERSION,
    EventError,
    FiredEvent,
    InRollout,
    Step,
    TagSelector,
    is_for_us,
)
from gossip.wire.codec import pack_large
from gossip.wire.retained import EventSelector
lazy from gossip.consul_events import Service
lazy from gossip.events import Member
lazy from gossip.wire.retained import RetainedEvent

__all__ = ["MAX_RETAINED", "Key", "Table", "as_fired", "checksum_of", "selects", "tombstone"]

MAX_RETAINED = 256
MAX_TOMBSTONES = 256
"""Beyond this, the one that was forgotten first is dropped. No clock decides, since it may be wrong."""

type Key = tuple[str, EventSelector]


class Table:
    """Entries by name and selector.

    Attributes:
        digest: equal for equal tables, and 0 for an empty one.
    """

    def __init__(self) -> None:
        self.digest = 0
        self._entries: dict[Key, RetainedEvent] = {}
        self._checksums: dict[Key, int] = {}

    def entries(self) -> list[RetainedEvent]:
        """Return the events and the tombstones."""
        return list(self._entries.values())

    def events(self, name: str | None = None) -> list[RetainedEvent]:
        """Return the events, or those of one name, oldest first."""
        named = [one for one in self._entries.values() if name is None or one.name == name]
        return sorted([one for one in named if not one.forgotten], key=_precedence)

    def get(self, key: Key) -> RetainedEvent | None:
        """Return the event of a name and selector, unless it is forgotten."""
        entry = self._entries.get(key)
        return None if entry is None or entry.forgotten else entry

    def entry(self, key: Key) -> RetainedEvent | None:
        """Return the event of a name and selector, or its tombstone."""
        return self._entries.get(key)

    def checksums(self) -> tuple[int, ...]:
        """Return a number for each entry."""
        return tuple(self._checksums.values())

    def missing_from(self, known: Collection[int]) -> tuple[RetainedEvent, ...]:
        """Return the entries that a member with these checksums lacks."""
        keys = (key for key, checksum in self._checksums.items() if checksum not in known)
        return tuple(self._entries[key] for key in keys)

    def merge(self, entries: Iterable[RetainedEvent]) -> list[RetainedEvent]:
        """Keep the entries that beat ours. Return the events that were forgotten for lack of room.

        Firing is refused when the table is full, but two sides of a partition can each fill theirs.
        """
        for entry in entries:
            held = self._entries.get((entry.name, entry.selector))
            if held is None or _precedence(entry) > _precedence(held):
                self._put(entry)
        events = self.events()
        crowded_out = events[:-MAX_RETAINED]
        for event in crowded_out:
            self._put(tombstone(event, events[-1].ltime))
        tombstones = sorted(
            (one.forgotten, key) for key, one in self._entries.items() if one.forgotten
        )
        for _, key in tombstones[:-MAX_TOMBSTONES]:
            self.remove(key)
        return crowded_out

    def remove(self, key: Key) -> None:
        """Drop an entry without a tombstone."""
        self._entries.pop(key, None)
        self.digest ^= self._checksums.pop(key, 0)

    def _put(self, entry: RetainedEvent) -> None:
        key = entry.name, entry.selector
        self.remove(key)
        self._entries[key] = entry
        self._checksums[key] = checksum_of(entry)
        self.digest ^= self._checksums[key]


def _precedence(entry: RetainedEvent) -> tuple[tuple[int, str], int, RetainedEvent]:
    """The whole entry breaks ties, because two agents may each retain one rollout."""
    return entry.rank, entry.forgotten, entry


def checksum_of(value: object) -> int:
    """Return a hash of 64 bits that is the same in every process and release."""
    return int.from_bytes(blake2b(pack_large(value), digest_size=8).digest())


def tombstone(event: RetainedEvent, ltime: int) -> RetainedEvent:
    """Return the entry that forgets an event at a Lamport time. It keeps the event's date."""
    return event._replace(payload=b"", origin="", forgotten=ltime)


def as_fired(event: RetainedEvent) -> FiredEvent:
    """Return the event as a handler gets it. It has the same rank."""
    return FiredEvent(
        event.id,
        event.name,
        event.payload,
        event.selector.node,
        event.selector.service,
        event.selector.tag,
        version=SERF_VERSION if event.id.startswith(SERF_ID) else VERSION,
        ltime=event.ltime,
        rollout=InRollout(event.id, event.ltime, Step.ABSENT) if event.is_rollout else None,
    )


def selects(event: RetainedEvent, member: Member, services: Iterable[Service]) -> bool:
    """Whether an event is meant for a member. An invalid pattern selects nobody."""
    selector = event.selector
    if selector.member and member.name not in selector.member:
        return False
    if not TagSelector(selector.where, selector.member_tag).selects(member.tags):
        return False
    try:
        return is_for_us(as_fired(event), member.name, services)
    except EventError:
        return False
