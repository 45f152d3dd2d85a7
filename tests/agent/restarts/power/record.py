"""What clients were told before each power cut, and what the members had after it.

An event's *label* is its payload, such as ``job-00012``. The numbers rise in the order of firing.
Times are ticks of the handlers' journal.
"""

from dataclasses import dataclass, field
from enum import StrEnum

lazy from tests.agent.restarts.history import Run

__all__ = ["JOB", "LATEST", "MEMBERS", "Cut", "Found", "Kind", "Promises", "Record"]

MEMBERS = ("server", "one", "two")
JOB, LATEST = "job", "deploy"
"""The event names that have a handler. That of `LATEST` wants only the latest event."""


class Kind(StrEnum):
    """What the pool is doing when the power fails. The first two begin with empty disks."""

    BOOT = "boot"
    JOINED = "joined"
    EVENTS = "events"
    HANDLERS = "handlers"
    RETAINED = "retained"
    WRITES = "writes"
    KEYS = "keys"


@dataclass
class Promises:
    """What acknowledged requests have promised. A request without an answer promises nothing.

    Attributes:
        present: things that must exist, such as ``kv/7``, ``service/8`` or ``key/1a2b``.
        absent: things that were removed.
        version: the label of the newest retained event of `LATEST`.
    """

    present: set[str] = field(default_factory=set)
    absent: set[str] = field(default_factory=set)
    version: str = ""


@dataclass
class Found:
    """What one member has once the pool has recovered. The fields mirror `Promises`.

    Attributes:
        feed: the sender's series and the label of each event, in the order of the feed.
        doubts: why its list of retained events is not complete.
    """

    node_id: str
    things: set[str]
    version: str
    feed: list[tuple[str, str]]
    doubts: str = ""


@dataclass
class Cut:
    """One power cut of `members`.

    Attributes:
        at: a time while they were off.
        acknowledged: the requests that the work of this kind had completed.
        node_ids: by member, from before the cut.
        fired: the sender of each event of this round that was accepted before the cut.
        warned: those of `members` that have warned of a slow disk.
        later: the labels of the events that were accepted during the outage and after it.
        stuck: what the pool failed to do. `found` is then empty.
    """

    kind: Kind
    members: tuple[str, ...]
    at: int = 0
    acknowledged: int = 0
    node_ids: dict[str, str] = field(default_factory=dict)
    promises: Promises = field(default_factory=Promises)
    fired: dict[str, str] = field(default_factory=dict)
    warned: set[str] = field(default_factory=set)
    later: list[str] = field(default_factory=list)
    found: dict[str, Found] = field(default_factory=dict)
    stuck: str = ""

    @property
    def title(self) -> str:
        """The kind, and whether it hit one member or all."""
        return f"{self.kind}, {'all' if len(self.members) > 1 else 'one'}"


@dataclass
class Record:
    """The life of one pool. A run's `handler` is the name of its event."""

    cuts: list[Cut] = field(default_factory=list)
    runs: list[Run] = field(default_factory=list)
