"""What was fired, what the agent's log held, and what each reader got.

Events are numbered from 0 in the order of firing. Only one agent fires at a time, so the log must
have them in that order too.
"""

import enum
from dataclasses import dataclass, field

__all__ = ["Closed", "Got", "Kind", "Loss", "Record", "Session"]


class Kind(enum.StrEnum):
    """A way to read events."""

    FEED = "feed"
    STREAM = "stream"
    FOLLOW = "follow"
    RPC = "rpc"
    CONSUMER = "consumer"


@dataclass(frozen=True)
class Got:
    """The reader got an event."""

    number: int


@dataclass(frozen=True)
class Loss:
    """The reader was told of a gap, perhaps without a count. `fired` events existed by then."""

    count: int | None
    fired: int


@dataclass(frozen=True)
class Closed:
    """The product ended the session, and no restart explains it. `fired` events existed by then."""

    fired: int


@dataclass
class Session:
    """What one reader got since it began. Only a session of Serf's RPC ends with its connection.

    A reader can begin during a burst, so its first event is known only within bounds.
    A consumer has `seen` only what it has acknowledged, since all else must come again.

    Attributes:
        name: the only name that it asked for, or empty for all.
        earliest: it must get no event with a lower number.
        latest: it is owed the events from this number on.
    """

    kind: Kind
    name: str
    earliest: int
    latest: int
    seen: list[Got | Loss | Closed] = field(default_factory=list)


@dataclass
class Record:
    """All observations of a run.

    Attributes:
        capacity: the log always has room for this many events.
        names: the name of each event, noted before it is fired.
        logs: the numbers in the log's file, after each burst.
        kinds: those that take part.
    """

    capacity: int
    names: list[str] = field(default_factory=list)
    logs: list[list[int]] = field(default_factory=list)
    sessions: list[Session] = field(default_factory=list)
    kinds: tuple[Kind, ...] = tuple(Kind)

    @property
    def fired(self) -> int:
        """The agent cannot have more events than this."""
        return len(self.names)

    @property
    def logged(self) -> int:
        """The agent has had at least this many events."""
        return self.logs[-1][-1] + 1 if self.logs else 0
