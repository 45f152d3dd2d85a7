"""Where each event was fired, and where each disk has been. Pure. Times are virtual seconds."""

from dataclasses import dataclass, field

__all__ = ["Disk", "Event", "Host", "Pool", "View"]


@dataclass(eq=False, slots=True)
class Event:
    """A deployment, or an event for the plain handler. Its `version` is its payload, and unique.

    Attributes:
        origin: the name of the pool in which it was fired.
        has_succeeded: its command exited with 0.
        is_concurrent: its agent held an outdated retained event, as on one side of a partition.
            That is one history, in which Lamport times decide.
    """

    version: str
    origin: str
    made_at: float
    is_deployment: bool = True
    is_retained: bool = False
    has_succeeded: bool = False
    is_concurrent: bool = False

    def __repr__(self) -> str:
        return self.version


@dataclass(eq=False, slots=True)
class Pool:
    """The machines that people mean to be together.

    Attributes:
        key: its current gossip key, or empty.
        events: those fired under this datacenter and this key or its predecessors, or adopted.
        former_keys: those that it had before.
        departed: names of machines that were moved or retired, and await ``force-leave``.
    """

    name: str
    datacenter: str
    key: bytes
    events: set[Event] = field(default_factory=set)
    former_keys: set[bytes] = field(default_factory=set)
    departed: set[str] = field(default_factory=set)

    def renew_key(self, key: bytes) -> None:
        """Record a new key."""
        self.former_keys.add(self.key)
        self.key = key


@dataclass(slots=True)
class Disk:
    """The past of one data directory.

    Attributes:
        runs: the events that its handlers began, in order. A copy begins with none.
        retained: the last retained event that it is known to have stored.
        brought: retained events that it held at a move, and on which nobody has decided.
        may_ask: it has a reason to ask for a decision.
        inherited: the events that had run on the original of a copy.
        started_in: the pool of its last start. Its files show no move before the next one.
        has_joined: it has been in a calm of its pool, and is therefore owed the pool's events.
        owed: the events that it was owed since the last calm. A copy begins with none.
        overdue: those that had not run in a calm.
        told_at: when each handler was last told of a loss, by `Event.is_deployment`.
    """

    runs: list[Event] = field(default_factory=list)
    retained: Event | None = None
    brought: list[Event] = field(default_factory=list)
    may_ask: bool = False
    inherited: frozenset[Event] = frozenset()
    started_in: Pool | None = None
    has_joined: bool = False
    owed: list[Event] = field(default_factory=list)
    overdue: list[Event] = field(default_factory=list)
    told_at: dict[bool, float] = field(default_factory=dict)

    def note_move(self) -> None:
        """Record that it is configured for another datacenter or an unrelated key."""
        self.may_ask = True
        if self.retained:
            self.brought.append(self.retained)
        self.retained = None


@dataclass(slots=True)
class Host:
    """A machine. `node_name`, `key` and `seeds` are what its configuration says."""

    name: str
    node_name: str
    pool: Pool
    key: bytes
    disk: Disk
    seeds: frozenset[str] = frozenset()

    @property
    def deployments(self) -> list[Event]:
        """The deployments of its pool that it has run, in order."""
        return [one for one in self.disk.runs if one.is_deployment and one in self.pool.events]

    @property
    def installed(self) -> Event | None:
        """The deployment that it ran last, in any pool."""
        return next((one for one in reversed(self.disk.runs) if one.is_deployment), None)


@dataclass(frozen=True, slots=True)
class View:
    """What one agent says in a calm.

    Attributes:
        aside: the retained events that it lists as set aside.
        objection: why ``gossip receipts`` exits with 2; empty at status 0.
    """

    host: Host
    retained: Event | None
    aside: list[Event]
    objection: str
