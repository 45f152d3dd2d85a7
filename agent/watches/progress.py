"""Detects changes in the results of a blocking query, and schedules the next request.

A result is news if its content differs from the previous one, whatever its index. The index is
reset after a failure, and when it goes backwards (a different or restarted agent). Failures are
retried after 5 s, 20 s, 45 s and so on, up to 3 minutes.

The index of an event list is unordered and only identifies the last event. The news is everything
after the last event seen, or the whole list if that event is gone. No event is delivered twice,
whereas Consul repeats the whole list after a failure.

An event watch also sends the position of its last answer, and the agent counts the events that
have left the list since. A restart empties the list, so a driver *peeks* while its handler is busy,
to learn how many events wait.

This module has no clock and does no I/O. `agent.watches.watcher` and ``gossip watch`` drive it.
"""

from __future__ import annotations

import json
from copy import copy
from dataclasses import dataclass
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, TypeAlias
from urllib.parse import urlencode

from agent.model.watches import EVENT, KV_TYPES
from agent.watches.pacing import pause_after
from gossip.errors import GossipError

if TYPE_CHECKING:
    from collections.abc import Callable

    from agent.model.watches import Plan

    Header: TypeAlias = Callable[[str], str | None]

__all__ = ["MISSED_HEADER", "PEEK_INTERVAL", "POSITION_HEADER", "AnswerError", "News", "Progress"]

RETRY = 5.0
"""The retry delay in seconds, multiplied by the square of the consecutive failures."""
MAX_RETRY = 180.0
PEEK_INTERVAL = 0.2
"""Seconds between peeks."""
POSITION_HEADER = "X-Gossip-Event-Position"
MISSED_HEADER = "X-Gossip-Events-Missed"
_ENTRY_FIELDS = ("Key", "CreateIndex", "ModifyIndex", "LockIndex", "Flags", "Value", "Session")


class AnswerError(GossipError):
    """A response does not have the format that the API specifies."""


@dataclass(slots=True, frozen=True)
class News:
    """The input of a handler.

    Attributes:
        index: the index of the response; 0 if it had none.
        value: the decoded result; for event watches, only the new events.
        data: `value` as one line of JSON, ending in a newline.
    """

    index: int
    value: Any
    data: bytes


class Progress:
    """The state of one watch.

    `wait` is the timeout of each blocking query. After a response, `pause` holds the delay before
    the next request. Both are in seconds. With `from_start`, an event watch counts its misses from
    the agent's start instead of its own first request.

    Attributes:
        waiting: the events that the last peek found after the last answer.
    """

    def __init__(self, plan: Plan, *, wait: float, from_start: bool = False) -> None:
        self._plan = plan
        self._wait = wait
        self._index = 0
        self._failures = 0
        self._digest = b""
        self._last_event = ""
        self._position = "0" if from_start and plan.kind == EVENT else ""
        self._missed = 0
        self.waiting = 0
        self.pause = 0.0

    @property
    def can_peek(self) -> bool:
        """Whether this is an event watch, and the agent reports positions. Consul does not."""
        return bool(self._position)

    def target(self, *, peek: bool = False) -> str:
        """Return the path and query of the next request, or of one that does not block."""
        query = list(self._plan.query)
        if self._position:
            query.append(("since", self._position))
        if self._index and not peek and not self.waiting:  # a restart may restore the old index
            query += [("index", str(self._index)), ("wait", f"{self._wait:g}s")]
        if not query:
            return self._plan.path
        return f"{self._plan.path}?{urlencode(query, errors='surrogateescape')}"

    def answered(
        self, index: int, body: bytes, elapsed: float, header: Header = lambda _name: None
    ) -> News | None:
        """Process a response and return its news, if any.

        `index` is 0 if the response had none. `elapsed` is the request's duration in seconds.
        `header` looks up a header of the response.

        Raises:
            AnswerError: the body is not the expected JSON. The caller should call `failed`.
        """
        try:
            value = json.loads(body)
        except (ValueError, RecursionError):
            raise AnswerError("the answer is not JSON") from None
        first = not self._digest
        if self._plan.kind == EVENT:
            value = self._new_events(value)
            self._count_missed(header)
        elif self._plan.kind in KV_TYPES and value:
            entries = _entries(value)
            value = entries[0] if self._plan.kind == "key" else entries
        text = json.dumps(value, ensure_ascii=False, separators=(",", ":")) + "\n"
        data = text.encode("utf-8", "replace")  # lone surrogates cannot be encoded
        digest = blake2b(data, digest_size=16).digest()
        same = not value if self._plan.kind == EVENT else digest == self._digest
        self._digest = digest
        self._failures = 0
        self._follow(index, elapsed)
        return News(index, value, data) if first or not same else None

    def peeked(self, body: bytes, header: Header) -> None:
        """Update `waiting` from the response to a peek. Raise `AnswerError` like `answered`."""
        if self._is_same_run(header):
            ahead = copy(self)
            news = ahead.answered(0, body, 0.0, header)
            self.waiting = ahead.take_missed() - self._missed + (len(news.value) if news else 0)

    def take_missed(self) -> int:
        """Return and reset the number of events that the handler will never get."""
        missed, self._missed = self._missed, 0
        return missed

    def failed(self) -> float:
        """Record a failure and return the seconds until the next attempt."""
        self._failures += 1
        if self._plan.kind != EVENT:
            self._index = 0
        return min(RETRY * self._failures**2, MAX_RETRY)

    def _follow(self, index: int, elapsed: float) -> None:
        self.pause = pause_after(index, self._index, elapsed)
        backwards = index < self._index and self._plan.kind != EVENT
        self._index = 0 if backwards else index

    def _is_same_run(self, header: Header) -> bool:
        run = self._position.partition("-")[0]
        return (header(POSITION_HEADER) or "").partition("-")[0] == run

    def _count_missed(self, header: Header) -> None:
        if not self._is_same_run(header):
            self._missed += self.waiting
        text = header(MISSED_HEADER) or ""
        if text.isascii() and text.isdigit() and len(text) <= 20:
            self._missed += int(text)
        self._position, self.waiting = header(POSITION_HEADER) or "", 0

    def _new_events(self, events: Any) -> list[dict[str, Any]]:
        if not isinstance(events, list | None) or not all(
            isinstance(event, dict) and isinstance(event.get("ID"), str) for event in events or ()
        ):
            raise AnswerError("the answer is not a list of events")
        new = list(events or ())
        ids = [event["ID"] for event in new]
        if self._last_event in ids:
            del new[: ids.index(self._last_event) + 1]
        # An empty list means that the agent restarted, so a Serf event's ID may occur again.
        self._last_event = ids[-1] if ids else ""
        return new


def _entries(value: Any) -> list[dict[str, Any]]:
    """Format KV entries as Consul's watches do: fixed field order, empty Session if unlocked."""
    if not isinstance(value, list) or not all(isinstance(entry, dict) for entry in value):
        raise AnswerError("the answer is not a list of keys")
    return [{name: entry.get(name, "") for name in _ENTRY_FIELDS} for entry in value]
