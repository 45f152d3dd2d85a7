"""What a run did, and what its receiver got. Pure. Times are virtual seconds since its start."""

from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any, NamedTuple
lazy from collections.abc import Iterable, Iterator

lazy from tests.agent.incidents.plan import Failure, Fault, Plan

__all__ = [
    "DAY", "OUTPUT", "REAPED_AFTER", "Case", "Course", "Episode", "Line", "Message", "Record",
    "Span", "Status", "repeated_ends", "unended",
]  # fmt: skip

DAY = 86400.0
REAPED_AFTER = 3 * DAY
"""The agent's default reconnect timeout, which holds wherever days pass."""
GROWTH_INTERVAL = 29.0
"""Least seconds between two ``open`` messages of one ID: 30, less the error of a shared date."""
OUTPUT = "hunter2"
"""The output of every failing check. It stands for a secret."""


class Status(StrEnum):
    """Whether an agent runs, was stopped cleanly, or was killed."""

    UP = "up"
    LEFT = "left"
    DEAD = "dead"


@dataclass(frozen=True, slots=True)
class Message:
    """One request to the webhook. `lasted` is its ``end`` minus its ``start``."""

    at: float
    id: str
    state: str
    kind: str
    members: tuple[str, ...]
    sender: str
    text: str
    ending: str | None
    lasted: float | None
    body: str = field(default="", repr=False)
    unreachable: tuple[str, ...] = ()

    @classmethod
    def of(cls, body: dict[str, Any], at: float) -> Message:
        """Read the JSON of a request."""
        lasted = None
        if body["end"] is not None:
            span = datetime.fromisoformat(body["end"]) - datetime.fromisoformat(body["start"])
            lasted = span.total_seconds()
        texts = {key: body[key] for key in ("id", "state", "kind", "sender", "text")}
        return cls(
            at,
            members=tuple(body["members"]),
            ending=body.get("ending"),
            lasted=lasted,
            body=str(body),
            unreachable=tuple(body.get("unreachable", ())),
            **texts,
        )

    @property
    def is_open(self) -> bool:
        """Whether it says that something is wrong now."""
        return self.state == "open"

    def grows(self, earlier: Message) -> bool:
        """Whether it rightly opens an incident again: late enough, and with further members."""
        is_same = self.id == earlier.id and self.is_open and earlier.is_open
        has_more = len(self.unreachable or self.members) > len(
            earlier.unreachable or earlier.members
        )
        return is_same and has_more and self.at >= earlier.at + GROWTH_INTERVAL

    def __str__(self) -> str:
        return f"{self.sender}'s {self.state} {self.kind} [{' '.join(self.members)}] {self.id[:6]}"


def unended(messages: Iterable[Message]) -> list[Message]:
    """Return each ``open`` that is the last message of its ID."""
    return [one for one in {one.id: one for one in messages}.values() if one.is_open]


def repeated_ends(messages: Iterable[Message]) -> Iterator[tuple[Message, Message]]:
    """Yield each two ends of one ID without an ``open`` between them."""
    last: dict[str, Message] = {}
    for one in messages:
        if not one.is_open and one.id in last and not last[one.id].is_open:
            yield last[one.id], one
        last[one.id] = one


class Span(NamedTuple):
    """A stretch of time."""

    start: float
    end: float


class Line(NamedTuple):
    """What one entry in the history of `agent` says about one member."""

    agent: str
    kind: str
    member: str
    start: float
    end: float | None
    cause: str
    is_end_seen: bool

    def __str__(self) -> str:
        end = "now" if self.end is None else f"{self.end:.1f}"
        return f"{self.agent} lists {self.member} as {self.kind} from {self.start:.1f} to {end}"


@dataclass(slots=True)
class Case:
    """When the application of a `Failure` was down on one member."""

    failure: "Failure"
    member: str
    down: list[Span] = field(default_factory=list)


@dataclass(slots=True)
class Course:
    """What the applications did around one fault, and the messages of the kind `unhealthy`.

    Attributes:
        stops: by member, when its agent did not run, and why.
        maintenance: by member, other than that of the fault.
        holds: the same, if it was announced with ``-for``.
    """

    cases: list[Case] = field(default_factory=list)
    stops: dict[str, list[tuple[Span, Status]]] = field(default_factory=dict)
    maintenance: dict[str, Span] = field(default_factory=dict)
    holds: dict[str, Span] = field(default_factory=dict)
    messages: list[Message] = field(default_factory=list)


@dataclass(slots=True)
class Episode:
    """A fault and the calm after it.

    Attributes:
        due_at: the end of the grace period of an absence, or else `began_at`.
        ended_at: the repair, the force-leave, or the earliest time of reaping.
        whole_at: when all agents ran again, also those that were removed or reaped.
        crashes: the beginning and end of each failure of a crash loop before its last.
        messages: all but those of the `course`.
        clock_errors: from when on the machines' clocks were ahead by how many seconds, oldest first.
        killed_at: when each victim of a kill or a loss of power went down.
        restarts: when each agent that was restarted at once ran again.
        histories: by agent, the lines that its history has gained or changed by the end of the calm.
    """

    fault: "Fault"
    began_at: float
    due_at: float
    ended_at: float = 0.0
    whole_at: float = 0.0
    crashes: list[tuple[float, float]] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)
    course: Course = field(default_factory=Course)
    clock_errors: list[tuple[float, dict[str, float]]] = field(default_factory=list)
    killed_at: dict[str, float] = field(default_factory=dict)
    restarts: dict[str, float] = field(default_factory=dict)
    histories: dict[str, list[Line]] = field(default_factory=dict)

    def clock_errors_at(self, at: float) -> dict[str, float]:
        """Return the seconds by which clocks were ahead. A right one may be missing."""
        return next((errors for since, errors in reversed(self.clock_errors) if since <= at), {})


@dataclass(slots=True)
class Record:
    """One run.

    Attributes:
        actions: what the run did, and when.
        views: the changes and the incidents of each agent, as they came. They are shown, but never judged.
        errors: exceptions that agents logged or did not handle.
        expired: the time, agent and log line of each message that was dropped after a day.
    """

    plan: "Plan"
    episodes: list[Episode] = field(default_factory=list)
    actions: list[tuple[float, str]] = field(default_factory=list)
    views: list[tuple[float, str]] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)
    expired: list[tuple[float, str, str]] = field(default_factory=list)
