"""A change of a member's status and the evidence for it, as plain data."""

from dataclasses import dataclass, fields
from enum import StrEnum, auto

lazy from gossip.wire.address import Address

__all__ = ["Change", "Path", "Probe", "State", "Suspected", "Tcp", "Way"]


class State(StrEnum):
    """Serf's status of a member, plus the suspicion that Serf hides."""

    NONE = auto()
    ALIVE = auto()
    SUSPECT = auto()
    LEAVING = auto()
    LEFT = auto()
    FAILED = auto()
    FORGOTTEN = auto()


class Way(StrEnum):
    """How this node learned of a change. `EXCHANGE` is a push/pull."""

    PROBE = auto()
    TIMEOUT = auto()
    GOSSIP = auto()
    EXCHANGE = auto()
    INTENT = auto()
    SNAPSHOT = auto()


class Path(StrEnum):
    """How the answer to a probe arrived."""

    DIRECT = auto()
    RELAYED = auto()
    TCP = auto()
    NONE = auto()


class Tcp(StrEnum):
    """How a fallback ping failed. `SILENT` and `CLOSED` had a connection; `FILTERED` got ICMP."""

    UNTRIED = auto()
    UNREACHABLE = auto()
    REFUSED = auto()
    FILTERED = auto()
    SILENT = auto()
    CLOSED = auto()


@dataclass(slots=True, frozen=True)
class Probe:
    """A probe by this node that went unanswered for `seconds`.

    Attributes:
        relays: the members that were asked to ping the target.
        nacks: the relays that reported no answer either. Nacks usually arrive just after the
            suspicion begins, so only the next change lists them.
    """

    seconds: float
    tcp: Tcp
    relays: tuple[str, ...] = ()
    nacks: tuple[str, ...] = ()


@dataclass(slots=True, frozen=True)
class Change:
    """One change of status. From alive to alive, this node refuted an accusation of itself.

    Attributes:
        number: counts a node's changes from 1.
        at: the driver's time, which is ``time.monotonic`` in a `gossip.Cluster`. An old failure
            has the time of the failure, which is before earlier changes.
        accusers: the first accuser, then those that confirmed. A push/pull names none.
        source: the name of the member that told us, or else its IP address. Empty if none did.
        probe: our latest failed probe during the suspicion.
        score: our health score.
        stalled: seconds lost to our own stalls that ended in the last minute.
        lasted: seconds that the member spent in `before`.
        declared_by: the sender of the dead message. A member that leaves sends its own.
        heard: its packets or accusations arrived while it was suspect, and it still failed.
        accused: members that it accused while it was suspect or failed itself.
        mistakes: the first accuser's recent false accusations, if they suggest trouble there.
        early: an accuser declared it dead sooner than a suspicion can end, as after an examination.
        announced, sent_from: set if a *stray ping* arrived while it was suspect, and it still failed.
            Such a ping names the member's listed address, but comes from another. Only texts use this.
        planned: it failed after it had announced a restart, or it returns from such a failure.
    """

    number: int
    at: float
    member: str
    before: State
    after: State
    incarnation: int = 0
    accusers: tuple[str, ...] = ()
    source: str = ""
    way: Way = Way.GOSSIP
    probe: Probe | None = None
    score: int = 0
    stalled: float = 0.0
    lasted: float = 0.0
    declared_by: str = ""
    heard: bool = False
    accused: tuple[str, ...] = ()
    mistakes: int = 0
    early: bool = False
    announced: "Address | None" = None
    sent_from: "Address | None" = None
    planned: bool = False

    @property
    def is_old_failure(self) -> bool:
        """Whether this process learned of a failure that it did not witness."""
        return self.before is State.NONE and self.after is State.FAILED

    def __setstate__(self, state: list[object]) -> None:
        """Set the fields of an unpickled change. Earlier releases lack the last ones."""
        for index, field in enumerate(fields(self)):
            value = state[index] if index < len(state) else field.default
            object.__setattr__(self, field.name, value)


@dataclass(slots=True, frozen=True)
class Suspected:
    """A running suspicion: the accusers so far, and the seconds that remain to refute it."""

    accusers: tuple[str, ...]
    remaining: float
