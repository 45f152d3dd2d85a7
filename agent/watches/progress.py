"""Detects changes in the results of a blocking query, and schedules the next request.

A result is news if its content differs from the previous one, whatever its index. The index is
reset after a failure, and when it goes backwards (a different or restarted agent). Failures are
retried after 5 s, 20 s, 45 s and so on, up to 3 minutes.

The index of an event list is unordered and only identifies the last event. The news is everything
after the last event seen, or the whole list if that event is gone. No event is delivered twice,
whereas Consul repeats the whole list after a failure.

This module has no clock and does no I/O. `agent.watches.watcher` and ``gossip watch`` drive it.
"""

import json
from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any
from urllib.parse import urlencode

from agent.encode import to_utf8_with_question_marks
from agent.model.watches import EVENT, KV_TYPES
from agent.watches.pacing import pause_after
from gossip.errors import GossipError
lazy from agent.model.watches import Plan

__all__ = [
    "MISSED_HEADER",
    "MISSED_VARIABLE",
    "AnswerError",
    "News",
    "Progress",
    "as_line",
    "parse",
    "retry_delay",
]

RETRY = 5.0
"""The retry delay in seconds, multiplied by the square of the consecutive failures."""
MAX_RETRY = 180.0
MISSED_HEADER = "X-Gossip-Events-Missed"
MISSED_VARIABLE = "GOSSIP_EVENTS_MISSED"
_ENTRY_FIELDS = ("Key", "CreateIndex", "ModifyIndex", "LockIndex", "Flags", "Value", "Session")


class AnswerError(GossipError):
    """A response does not have the format that the API specifies."""


@dataclass(slots=True, frozen=True)
class News:
    """The input of a handler.

    Attributes:
        index: the index of the response; 0 if it had none.
        value: the decoded result, if it came from a response; for event watches, the new events.
        data: the result as one line of JSON, ending in a newline.
        missed: the events lost since the last run; None if the watch is not for events.
        variables: describe the last event of an agent's event watch.
        events: the names of all its events.
    """

    index: int
    value: Any
    data: bytes
    missed: int | None = None
    variables: dict[str, str] = field(default_factory=dict)
    events: tuple[str, ...] = ()

    @property
    def environment(self) -> dict[str, str]:
        """The variables for a handler's program."""
        missed = {} if self.missed is None else {MISSED_VARIABLE: str(self.missed)}
        return {"CONSUL_INDEX": str(self.index)} | missed | self.variables


class Progress:
    """The state of one watch.

    `wait` is the timeout of each blocking query. After a response, `pause` holds the delay before
    the next request. Both are in seconds.

    Attributes:
        missed: the events that are known to be lost. The caller resets it.
        has_gap: an unknown number of events is lost, possibly none. The caller resets it.
    """

    def __init__(self, plan: Plan, *, wait: float) -> None:
        self._plan = plan
        self._wait = wait
        self._index = 0
        self._failures = 0
        self._digest = b""
        self._last_event = ""
        self.missed = 0
        self.has_gap = False
        self.pause = 0.0

    def target(self) -> str:
        """Return the path and query of the next request."""
        query = list(self._plan.query)
        if self._index:
            query += [("index", str(self._index)), ("wait", f"{self._wait:g}s")]
        if not query:
            return self._plan.path
        return f"{self._plan.path}?{urlencode(query, errors='surrogateescape')}"

    def answered(self, index: int, body: bytes, elapsed: float) -> News | None:
        """Process a response and return its news, if any.

        `index` is 0 if the response had none. `elapsed` is the request's duration in seconds.

        Raises:
            AnswerError: the body is not the expected JSON. The caller should call `failed`.
        """
        value = parse(body)
        first = not self._digest
        if self._plan.kind == EVENT:
            value = self._new_events(value)
        elif self._plan.kind in KV_TYPES and value:
            entries = _entries(value)
            value = entries[0] if self._plan.kind == "key" else entries
        data = as_line(value)
        digest = blake2b(data, digest_size=16).digest()
        same = not value if self._plan.kind == EVENT else digest == self._digest
        self._digest = digest
        self._failures = 0
        self._follow(index, elapsed)
        return News(index, value, data) if first or not same else None

    def fall_back(self) -> bool:
        """Record that the agent refused the request. Return whether there is another to try."""
        return False

    def failed(self) -> float:
        """Record a failure and return the seconds until the next attempt."""
        self._failures += 1
        if self._plan.kind != EVENT:
            self._index = 0
        return retry_delay(self._failures)

    def _follow(self, index: int, elapsed: float) -> None:
        self.pause = pause_after(index, self._index, elapsed)
        backwards = index < self._index and self._plan.kind != EVENT
        self._index = 0 if backwards else index

    def _new_events(self, events: Any) -> list[dict[str, Any]]:
        if not isinstance(events, list | None) or not all(
            isinstance(event, dict) and isinstance(event.get("ID"), str) for event in events or ()
        ):
            raise AnswerError("the answer is not a list of events")
        new = list(events or ())
        keys = list(map(event_key, new))
        if self._last_event in keys:
            del new[: keys.index(self._last_event) + 1]
        # An empty list means that the agent restarted, so a Serf event's ID may occur again.
        self._last_event = keys[-1] if keys else ""
        return new


def event_key(event: dict[str, Any]) -> str:
    """Return what identifies an event of an answer. Two names can share an ID."""
    return f"{event['ID']} {event.get('Name')}"


def parse(body: bytes) -> Any:
    """Parse a response, or raise `AnswerError`."""
    try:
        return json.loads(body)
    except ValueError, RecursionError:
        raise AnswerError("the answer is not JSON") from None


def as_line(value: Any) -> bytes:
    """Encode a result as a handler's input."""
    text = json.dumps(value, ensure_ascii=False, separators=(",", ":")) + "\n"
    return to_utf8_with_question_marks(text)


def retry_delay(failures: int) -> float:
    """Return the seconds to wait after this many failures in a row."""
    return min(RETRY * failures**2, MAX_RETRY)


def _entries(value: Any) -> list[dict[str, Any]]:
    """Format KV entries as Consul's watches do: fixed field order, empty Session if unlocked."""
    if not isinstance(value, list) or not all(isinstance(entry, dict) for entry in value):
        raise AnswerError("the answer is not a list of keys")
    return [{name: entry.get(name, "") for name in _ENTRY_FIELDS} for entry in value]
