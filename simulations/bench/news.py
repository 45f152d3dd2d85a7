"""Timestamped member and user events, parsed lazily from an agent's output.

Serf and Consul are observed through their logs, because that is cheap and Serf's event stream
delays member events by 1 to 3 s. Log lines are timestamped when read from the pipe. The library
member timestamps its own lines. Nothing is polled.
"""

import json
import re
from dataclasses import dataclass
from enum import Enum
lazy from collections.abc import Callable, Iterable

__all__ = ["Kind", "News", "NewsFeed", "json_news", "log_news"]


class Kind(Enum):
    """What happened, from the view of the observed agent."""

    JOINED = "join"
    LEFT = "leave"
    FAILED = "failed"
    SUSPECTED = "suspect"
    EVENT = "event"


@dataclass(slots=True)
class News:
    """One observation: its monotonic time, its kind and the member or event name."""

    at: float
    kind: Kind
    subject: str


_LOG = re.compile(
    rb"(?:(?<!wan: )serf: EventMember|(?<!agent\.wan): Member)"
    rb"(?P<change>Join|Leave|Left|Failed)(?:ed)?(?::| member=) ?(?P<member>[^\s/=]+)"
    rb"|(?:Received event: user-event: |new event: event_name=|(?:agent|user_events): event name=)"
    rb"(?P<event>\S+)"
    rb"|memberlist: Suspect (?P<suspect>\S+) has failed"
)
_VIEW = {Kind.JOINED, Kind.LEFT, Kind.FAILED}
_MEMBER = {
    b"Join": Kind.JOINED,
    b"Leave": Kind.LEFT,
    b"Left": Kind.LEFT,
    b"Failed": Kind.FAILED,
}


def log_news(at: float, lines: bytes) -> Iterable[News]:
    """Parse complete log lines. Consul and our agent must log at debug level."""
    for match in _LOG.finditer(lines):
        change, member, event, suspect = match.group("change", "member", "event", "suspect")
        if change:
            yield News(at, _MEMBER[change], member.decode())
        elif event:
            yield News(at, Kind.EVENT, event.decode())
        else:
            yield News(at, Kind.SUSPECTED, suspect.decode())


def json_news(_at: float, lines: bytes) -> Iterable[News]:
    """News in lines of ``simulations.bench.library_member``, which carry their own times."""
    for line in lines.splitlines():
        if line.startswith(b"["):
            at, kind, subject = json.loads(line)
            yield News(at, Kind(kind), subject)


class NewsFeed:
    """The observations of one agent. Pass `watch` to its `Process`."""

    def __init__(self, decode: Callable[[float, bytes], Iterable[News]]) -> None:
        self._decode = decode
        self._pending: list[tuple[float, bytes]] = []
        self._rest = b""
        self._news: list[News] = []
        self._first: dict[Kind, dict[str, float]] = {kind: {} for kind in Kind}
        self._view: dict[str, Kind] = {}

    def add(self, news: News) -> None:
        """Add an observation that the agent does not log."""
        self._catch_up()
        self._keep(news)

    def watch(self, at: float, output: bytes) -> None:
        """Buffer output to be decoded on demand."""
        self._pending.append((at, output))

    def all(self) -> list[News]:
        """Everything so far, in the order it was written."""
        self._catch_up()
        return self._news

    def first(self, kind: Kind) -> dict[str, float]:
        """When each subject was first reported with this kind."""
        self._catch_up()
        return self._first[kind]

    def view(self) -> dict[str, Kind]:
        """Return the latest membership event for each member."""
        self._catch_up()
        return self._view

    def alive(self) -> int:
        """Count the members that the agent sees alive."""
        return sum(kind is Kind.JOINED for kind in self.view().values())

    def _catch_up(self) -> None:
        pending, self._pending = self._pending, []
        for at, output in pending:
            lines, newline, self._rest = (self._rest + output).rpartition(b"\n")
            if newline:
                for news in self._decode(at, lines):
                    self._keep(news)

    def _keep(self, news: News) -> None:
        self._news.append(news)
        self._first[news.kind].setdefault(news.subject, news.at)
        if news.kind in _VIEW:
            self._view[news.subject] = news.kind
