"""Members and events, as the application sees them."""

from dataclasses import dataclass, field
from enum import IntEnum
lazy from collections.abc import Callable, Mapping, Sequence

from gossip.wire.serf import UserEvent
lazy from gossip.swim.evidence import Change

__all__ = [
    "Admit",
    "DeclaredFailed",
    "Emitted",
    "Event",
    "EventsMissed",
    "Gap",
    "Member",
    "MemberEvent",
    "MemberFailed",
    "MemberJoined",
    "MemberLeft",
    "MemberReaped",
    "MemberStatus",
    "MemberSuspected",
    "MemberUpdated",
    "NameConflictLost",
    "OldFailure",
    "OptInEvent",
    "QueryAck",
    "QueryAnswer",
    "QueryReceived",
    "QueryReply",
    "UserEvent",
]


class MemberStatus(IntEnum):
    """Serf's view of a member; the numbers are those of Consul's HTTP API."""

    NONE = 0
    ALIVE = 1
    LEAVING = 2
    LEFT = 3
    FAILED = 4


@dataclass(slots=True, frozen=True)
class Member:
    """One member as this node sees it at one moment."""

    name: str
    addr: str
    """IP address as text."""
    port: int
    tags: Mapping[str, str] = field(hash=False)
    """The cluster uses this mapping too, so copy it before you change it."""
    status: MemberStatus
    protocol_min: int
    protocol_max: int
    protocol_cur: int
    delegate_min: int
    delegate_max: int
    delegate_cur: int


@dataclass(slots=True, frozen=True)
class MemberJoined:
    """A new, failed or departed member became alive."""

    member: Member
    change: "Change | None" = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(slots=True, frozen=True)
class MemberLeft:
    """A member left of its own accord, or was forced to."""

    member: Member
    change: "Change | None" = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(slots=True, frozen=True)
class MemberFailed:
    """A member stopped answering. `gossip.explain` says why."""

    member: Member
    change: "Change | None" = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(slots=True, frozen=True)
class OldFailure:
    """A member is now listed as failed, because the snapshot or another member knew of its failure.

    It takes the place of `MemberFailed`. Only subscriptions that name this class in `kinds` get it.
    """

    member: Member
    change: "Change | None" = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(slots=True, frozen=True)
class MemberSuspected:
    """A member is suspected. Only subscriptions that name this class in `kinds` receive it."""

    member: Member
    change: "Change"


@dataclass(slots=True, frozen=True)
class DeclaredFailed:
    """Other members declared this one failed, and may have taken over its work.

    It arrives when contact returns, and the member rejoins by itself. Only subscriptions that name
    this class in `kinds` receive it.

    It can come twice if the accuser could send but not receive for over 30 s. It may not come if
    this member returns within 200 ms after a Serf agent's declaration, which Serf then drops.
    """

    by: str
    """The member that sent the verdict. Empty if a state exchange revealed it."""
    stalled: float
    """Seconds that this member lost to stalls that ended in the last minute."""


@dataclass(slots=True, frozen=True)
class MemberUpdated:
    """An alive member changed its tags, data or versions."""

    member: Member


@dataclass(slots=True, frozen=True)
class MemberReaped:
    """A failed or left member was forgotten."""

    member: Member


@dataclass(slots=True, frozen=True)
class Gap:
    """Marks that `missed` events were dropped because the subscriber was too slow.

    In a reader of the log, 0 means that the number is unknown: the cursor is of another log, or
    the file was lost or damaged. Only such a reader gets a `cursor`.
    """

    missed: int
    cursor: str | None = field(default=None, compare=False, repr=False, kw_only=True)


@dataclass(slots=True, frozen=True)
class EventsMissed:
    """This member never got the events `first` to `last` of a series, and has given them up.

    Only subscriptions that have `after` or name this class in `kinds` receive it.
    """

    origin: str
    run: bytes
    first: int
    last: int
    cursor: str | None = field(default=None, compare=False, repr=False, kw_only=True)

    @property
    def count(self) -> int:
        """The number of events."""
        return self.last - self.first + 1


@dataclass(slots=True, frozen=True)
class QueryReceived:
    """An incoming query. Answer it once, before the deadline, with `gossip.Cluster.respond`.

    `id` and `ltime` identify the query. `source` is the sender's name, which old Serf versions
    leave empty. `deadline` is in ``time.monotonic`` seconds.
    """

    id: int
    ltime: int
    name: str
    payload: bytes
    source: str
    deadline: float


@dataclass(slots=True, frozen=True)
class QueryAck:
    """A member has received our query."""

    node: str


@dataclass(slots=True, frozen=True)
class QueryAnswer:
    """A member's answer to our query."""

    node: str
    payload: bytes


QueryReply = QueryAck | QueryAnswer


@dataclass(slots=True, frozen=True)
class NameConflictLost:
    """This node lost the vote on its name and has shut down.

    It received `votes` of the `voters` votes cast.
    """

    name: str
    votes: int
    voters: int


type Admit = Callable[[Sequence[Member]], str | None]
"""Returns a reason to reject the given members, or None to admit them.

It is called with a single member learned by gossip, or with all new members of another pool before
a merge (memberlist: merge_delegate.go). Each status is the one that the peer claims.
"""

MemberEvent = MemberJoined | MemberLeft | MemberFailed | MemberUpdated | MemberReaped
Event = MemberEvent | UserEvent | QueryReceived | NameConflictLost
"""A member event, a user event, a query or a lost name. A subscription may also yield a `Gap`."""
OptInEvent = MemberSuspected | DeclaredFailed | EventsMissed | OldFailure
"""The events that a subscription receives only if it names them."""
Emitted = Event | EventsMissed | OldFailure
"""The events that come from the protocol's core."""
