"""The types that the `rules` read and change.

A `ReportedLeave`, unlike a leave intent, does not make a new member LEAVING:

    A hears                                A lists B as   stored intent's time
    a push/pull: B left at status time 5   unlisted       6
    B's leave intent at time 6             unlisted       6
    that B is alive                        alive          6
"""

from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf
from typing import Final, NamedTuple
lazy from collections.abc import Callable

from gossip.events import MemberStatus
from gossip.swim.members import Status
from gossip.wire.serf import JoinIntent, LeaveIntent
lazy from gossip.events import Emitted
lazy from gossip.serf.status.failure_table import Entry
lazy from gossip.swim.members import NodeInfo

__all__ = [
    "NO_FAREWELL",
    "Effects",
    "Facts",
    "Intent",
    "ReportedLeave",
    "Standing",
    "StatusEvent",
    "Then",
]

type Intent = JoinIntent | LeaveIntent
type StatusEvent = Callable[..., Emitted]
"""The class of an event about a member."""

NO_FAREWELL: Final = 0, -inf
"""The `Standing.farewell` of a member that is not expected to send one."""


class ReportedLeave(LeaveIntent):
    """The intent stored when a push/pull lists as left a member that we do not list.

    Its time is the reported status time plus one, as in Serf. Rule 1 subtracts the one again.
    """

    __slots__ = ()


class Facts(NamedTuple):
    """A rule's read-only input about one member and this node.

    Attributes:
        now: local time, which leaves out stalls.
        at: `now` in the driver's time, like `Entry.at`.
        started_at: the driver's time of this node's start.
        met_ltime: the member clock when this node met its pool, or the latest part of it that was new
            to it (`Judge.note_state`). It is infinite before the first meeting.
        is_backlog: the news may have waited during a stall of this node.
        is_own: the name is this node's own.
        may_refute: the name is this node's own, and this node is not leaving.
        is_awaited: it was a peer of the previous start, and this start has no news of it yet.
        record: its status in the membership layer, which does not know intents.
        incarnation: its incarnation there.
        stored_intent: the newest intent that came while it was unlisted or had left.
    """

    name: str
    now: float = 0.0
    at: float = 0.0
    started_at: float = -inf
    met_ltime: float = inf
    is_backlog: bool = False
    is_own: bool = False
    may_refute: bool = False
    is_awaited: bool = False
    record: Status | None = None
    incarnation: int = 0
    stored_intent: Intent | None = None

    @property
    def is_reachable(self) -> bool:
        """Whether it is another member, and the membership layer holds it alive."""
        return self.record is Status.ALIVE and not self.is_own


class Then(Enum):
    """What must follow a rule."""

    REFUTE = auto()
    """Send a join intent for this node."""
    PRUNE = auto()
    """Apply `forget` at once."""
    PRUNE_LATER = auto()
    """Apply `prune_due` when the leave has had time to spread."""
    WATCH = auto()
    """Apply `watched` after a gossip interval."""


@dataclass(slots=True)
class Effects:
    """What a rule asks for, besides its changes. By default, nothing.

    Attributes:
        is_news: the news was taken. A gossiped intent is then passed on.
        event: what the application is told.
        store: an intent to store for the member's next appearance. It is news if it is the newest.
        send: an intent to gossip on the member's behalf.
        ends_wait: it is no longer awaited, neither now nor after the next start.
        is_removal: a departure was ended by force. The journal shows that, but the list does not.
        then: a further step.
    """

    is_news: bool = False
    event: StatusEvent | None = None
    store: Intent | None = None
    send: JoinIntent | None = None
    ends_wait: bool = False
    is_removal: bool = False
    then: Then | None = None


@dataclass(slots=True)
class Standing:
    """What a rule may change: a copy of what this node holds about one name.

    The defaults describe an unknown name. Of an unlisted name, only the entry is kept.

    Attributes:
        entry: its latest failure or end, which is stored and shared.
        info: its address and tags, if it is listed.
        status: its status in Serf's member list; NONE if it is not listed.
        ltime: its status time.
        gone_at: the local time at which it began to leave, left or failed.
        intent_ltime: the Lamport time of the last leave intent that came before it left.
        departure: its tags at its last leave, set aside in case the news of its return is stale.
        farewell: the status time of the last leave that we heard of, and a deadline for its farewell.
        left_at: the driver's time of the last new leave intent.
        outlived: the time of the end that we held when we last heard from the member itself; -1 if
            we held none, and None if we have not heard from it.
    """

    entry: "Entry | None" = None
    info: NodeInfo | None = None
    status: MemberStatus = MemberStatus.NONE
    ltime: int = 0
    gone_at: float = 0.0
    intent_ltime: int | None = None
    departure: NodeInfo | None = None
    farewell: tuple[int, float] = NO_FAREWELL
    left_at: float = -inf
    outlived: int | None = None
    effects: Effects = field(default_factory=Effects)

    @property
    def failure(self) -> Entry | None:
        """The entry, if it is a failure."""
        return self.entry if self.entry and self.entry.info else None

    @property
    def end(self) -> Entry | None:
        """The entry, if it is an end."""
        return self.entry if self.entry and not self.entry.info else None

    @property
    def entry_ltime(self) -> int:
        """The time of the entry, or -1, which every time outranks."""
        return self.entry.version.ltime if self.entry else -1
