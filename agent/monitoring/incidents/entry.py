"""An entry of the history as facts. Its text is made for each reader, who may not see all names."""

from dataclasses import dataclass, field
from enum import StrEnum, auto
from hashlib import sha256
from math import inf
from typing import NamedTuple

from agent.monitoring.incidents.incident import Kind
lazy from agent.monitoring.incidents.incident import Ending
lazy from agent.monitoring.listed_servers import ListedServer
lazy from gossip.swim.evidence import Change

__all__ = ["LONE_START", "MAX_MEMBERS", "Entry", "Gap", "Horizon", "Mark", "Symptom", "identify"]

MAX_MEMBERS = 16384
"""Names in an entry, after which it takes no more."""
LONE_START = "lone start"
"""The subject of a partition in which this agent has met nobody since its start."""


class Symptom(StrEnum):
    """What is wrong with an impaired member."""

    ACCUSER = auto()
    DETOUR = auto()
    SUSPECT = auto()


class Gap(StrEnum):
    """Why a time is not seen."""

    NEW = auto()
    STOPPED = auto()
    KILLED = auto()
    STALLED = auto()
    CLOCK_AHEAD = auto()
    CLOCK_BACK = auto()
    OVERRUN = auto()
    FULL = auto()
    DAMAGED = auto()
    UNREADABLE = auto()
    UNWRITTEN = auto()


class Horizon(NamedTuple):
    """Entries are complete from `entries` on, for the reason `why`, and marks from `marks` on."""

    entries: float
    why: Gap
    marks: float


class Mark(NamedTuple):
    """The user events of one name and minute. `at` is the time when the first arrived."""

    name: str
    at: float
    events: int
    tokens: tuple[str, ...] = ()
    """The names of those ``http_tokens`` that fired such an event through this agent."""


@dataclass(slots=True, eq=False)
class Entry:
    """One entry. Times are Unix times.

    Attributes:
        members: each member with the time at which it became part of the entry.
        down: the members for which the incident is not over.
        evidence: the failures of the first few members.
        subject: the datacenter, the `Gap`, the `Symptom`, the live member that has a failed one's
            address, `LONE_START`, the incident ID in ``gfail``, or `UNHEARD` if nobody saw a
            missing member stop.
        count: the members on our side of a partition, the returns of a flapping member, the seconds
            within which a missing one was expected, or the live servers while there is no leader.
        is_covered: a partition, flapping or a lost datacenter includes it, so it is not listed.
        is_end_unseen: it was open when the agent stopped, and over when the agent was back.
        number: its key in the ledger. An `id` repeats if a member starts again at its incarnation.
        side: our side of a partition, if it is the smaller one.
        gone: the members that did not return, with the reason.
        left_behind: those that were still down at the end. They have moved to other entries.
        lockout: the reason and the next step while `is_lockout`, or while the join of any other lone
            start is refused. They are not stored.
        is_start_unseen: members were unhealthy before this agent learned of it, or failed while it stalled.
        checks: the names of the checks of some unhealthy members. They are for receivers, and are not
            stored, because the history filters only by the names of members.
        stray: a change that a stray ping explains, for the kinds without `evidence`. It is not stored.
        reconnect_timeout: the seconds after which its failed members are forgotten. It is not stored.
        away: the seconds for which each restarted member was away. Release 0.9.1 kept none.
        servers: those that are listed while there is no leader. They are not stored.
        is_of_workers: it has the joins, leaves or restarts of members that are all known to be workers.
        port: for a datacenter that is unreachable rather than lost, the port that took no requests.
        event: with `event_id`, the event that the datacenter `subject` has skipped.
        cause: why it has skipped that event.
        ends: when the incident ended for each member, if it has several. Release 0.9.9 kept none.
        unseen_ends: the members for which it may have ended earlier, as in `is_end_unseen`.
        causes: why the members failed for which there is no room in `evidence`.
        replaced: those of `gone` whose place another member has taken. They count as removed.
    """

    id: str
    kind: Kind
    pool: str
    start: float
    end: float | None = None
    members: dict[str, float] = field(default_factory=dict)
    down: set[str] = field(default_factory=set)
    evidence: "list[Change]" = field(default_factory=list)
    subject: str = ""
    count: int = 0
    is_covered: bool = False
    is_end_unseen: bool = False
    number: int = 0
    side: list[str] = field(default_factory=list)
    gone: dict[str, Ending] = field(default_factory=dict)
    left_behind: list[str] = field(default_factory=list)
    ending: Ending | None = None
    lockout: tuple[str, str] | None = None
    is_start_unseen: bool = False
    checks: dict[str, tuple[str, ...]] = field(default_factory=dict)
    stray: "Change | None" = None
    reconnect_timeout: float = inf
    away: dict[str, float] = field(default_factory=dict)
    servers: "tuple[ListedServer, ...]" = ()
    is_of_workers: bool = False
    port: int = 0
    event: str = ""
    event_id: str = ""
    cause: str = ""
    ends: dict[str, float] = field(default_factory=dict)
    unseen_ends: list[str] = field(default_factory=list)
    causes: dict[str, str] = field(default_factory=dict)
    replaced: list[str] = field(default_factory=list)

    @property
    def is_lockout(self) -> bool:
        """Whether it is the lone start of an agent that knows only seeds, and no names."""
        return self.kind is Kind.PARTITION and self.subject == LONE_START and not self.members


def identify(kind: Kind, *facts: object) -> str:
    """Return an ID that depends only on these strings and numbers."""
    return sha256(ascii((kind.value, *facts)).encode()).hexdigest()[:16]
