"""A user event and its *stamp*, our extension that identifies and numbers it.

The stamp is the key ``G``: ``[series, seq, milliseconds since 1970, origin]``. Serf and Consul
forward it with a gossiped event, but strip it from their push/pulls.
"""

from dataclasses import dataclass, field
from math import inf
from typing import Any, Final, NamedTuple

from gossip.wire.codec import Fields, boolean, pack, raw, text, u64
from gossip.wire.limits import MIB, NAME_MAX

__all__ = [
    "CONSUL_PREFIX",
    "LARGE_MAX",
    "MILLISECONDS_MAX",
    "NEW_LEADER",
    "RUN_SIZE",
    "SEQ_MAX",
    "Stamp",
    "UserEvent",
    "read_stamp",
    "stamped",
    "to_milliseconds",
    "user_event_from",
    "write_stamp",
]

NEW_LEADER: Final = "consul:new-leader"
"""The event that a server fires when it becomes leader. The payload is its name."""
CONSUL_PREFIX: Final = "consul:event:"
"""Starts the name of an event in Consul's format; see `gossip.consul_events`."""
LARGE_MAX: Final = MIB
"""Bytes of a large event's payload."""
RUN_SIZE: Final = 8
SEQ_MAX: Final = 2**63 - 1
MILLISECONDS_MAX: Final = 253_402_300_799_000
"""The end of the year 9999, after which a time cannot be shown."""


class Stamp(NamedTuple):
    """The fields that the origin adds to an event; see `UserEvent`, where `series` is `run`."""

    series: bytes
    seq: int
    fired_at: float
    origin: str


class _Born:
    """Holds a stamped event's birth; see `gossip.serf.event_log.ages`. Infinity means unknown.

    It has a meaning only in this process, so it is no field, and `dataclasses.asdict` omits it.
    """

    __slots__ = ("born",)
    born: Any  # a float, but mypy refuses to assign to a typed slot that a dataclass inherits


@dataclass(slots=True)
class UserEvent(_Born):
    """An application's message to all members; `coalesce` allows merging same-named ones.

    `origin`, `run`, `seq` and `fired_at` are None for an event from Serf or Consul.
    """

    ltime: int
    name: str
    payload: bytes
    coalesce: bool
    origin: str | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The name of the member that fired it."""
    run: bytes | None = field(default=None, compare=False, repr=False, kw_only=True)
    """Identifies a series of the origin's events. Each start of its process begins a new one."""
    seq: int | None = field(default=None, compare=False, repr=False, kw_only=True)
    """Its number in the series, from 1."""
    fired_at: float | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The Unix time on the origin's clock, for display."""
    cursor: str | None = field(default=None, compare=False, repr=False, kw_only=True)
    """The cursor after it in this member's log. None if it is hidden."""
    large: bool = field(default=False, compare=False, repr=False, kw_only=True)
    """It exceeds the limit of gossip, so Serf and Consul do not get it."""

    @property
    def stamp(self) -> Stamp | None:
        """The fields that the origin added, if any."""
        if self.run is None:
            return None
        return Stamp(self.run, self.seq or 0, self.fired_at or 0.0, self.origin or "")

    def encode(self, *, with_stamp: bool = True) -> bytes:
        """Write the message with its Serf type byte."""
        fields: dict[str, object] = {
            "CC": self.coalesce,
            "LTime": self.ltime,
            "Name": self.name,
            "Payload": self.payload or None,
        }
        if with_stamp and (stamp := self.stamp):
            fields["G"] = write_stamp(stamp)
        return b"\x03" + pack(fields)


def stamped(
    ltime: int,
    name: str,
    payload: bytes,
    coalesce: bool,  # noqa: FBT001 - as in the class
    stamp: Stamp,
    *,
    large: bool = False,
    born: float = inf,
) -> UserEvent:
    """Create an event with a stamp."""
    series, seq, fired_at, origin = stamp
    event = UserEvent(
        ltime, name, payload, coalesce,
        origin=origin, run=series, seq=seq, fired_at=fired_at, large=large,
    )  # fmt: skip
    event.born = born
    return event


def to_milliseconds(date: float) -> int:
    """Return a Unix time's value on the wire."""
    return min(max(round(date * 1000), 0), MILLISECONDS_MAX)


def write_stamp(stamp: Stamp) -> list[object]:
    """Return a stamp's value on the wire."""
    series, seq, fired_at, origin = stamp
    milliseconds = round(fired_at * 1000)
    if not 0 <= milliseconds <= MILLISECONDS_MAX:  # cheaper than clamping each stamp of a ring
        milliseconds = to_milliseconds(fired_at)
    return [series, seq, milliseconds, origin]


def read_stamp(value: object) -> Stamp | None:
    """Read the first four items of a list. Anything else is no stamp, and is ignored as by Serf."""
    if type(value) is not list or len(value) < 4:
        return None
    series, seq, milliseconds, origin = value[:4]
    if (
        type(series) is bytes and len(series) == RUN_SIZE
        and type(seq) is int and 0 < seq <= SEQ_MAX
        and type(milliseconds) is int and 0 <= milliseconds <= MILLISECONDS_MAX
        and type(origin) is bytes and len(origin) <= NAME_MAX
    ):  # fmt: skip
        return Stamp(series, seq, milliseconds / 1000, origin.decode("utf-8", "surrogateescape"))
    return None


def user_event_from(f: Fields) -> UserEvent:
    """Read the map of a user event."""
    event = UserEvent(u64(f, b"LTime"), text(f, b"Name"), raw(f, b"Payload"), boolean(f, b"CC"))
    if stamp := read_stamp(f.get(b"G")):
        event.run, event.seq, event.fired_at, event.origin = stamp
        event.born = inf
    return event
