"""What a rollout asks of its driver: requests to send, a time to wait, and lines to show."""

from collections.abc import Generator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

__all__ = ["Clock", "Line", "LineKind", "Pause", "Request", "Waiting"]


class Request(NamedTuple):
    """An HTTP request to the agent. A list in `query` repeats its parameter."""

    method: str
    path: str
    query: Mapping[str, object]
    body: bytes | None = None


class Pause(NamedTuple):
    """Nothing is to be done until this time."""

    until: float


type Waiting[T] = Generator[list[Request] | Pause, Sequence[Any], T]
"""A part of the rollout that has to wait. It yields requests, and resumes with their answers."""


class Clock:
    """The time of the last input, which the parts of one rollout share."""

    def __init__(self, now: float) -> None:
        self.now = now


class LineKind(Enum):
    """Where a line goes."""

    RESULT = auto()
    NOTE = auto()
    DETAIL = auto()  # a note that -format=json omits, because its result has the text
    ERROR = auto()
    PROGRESS = auto()  # on a terminal, it replaces the previous one


class Line(NamedTuple):
    """A line of output. Its text is not yet escaped for a terminal."""

    kind: LineKind
    text: str
