"""What to ask another datacenter's catalog, and what its answers allow us to say.

``agent/monitoring/ui/site.js`` has the same rules for the web UI, and ``tests/data/site_cases.json``
tests both. A datacenter is read through two lists: its critical checks, and its passing
``serfHealth`` checks. Only the second is evidence that a node is alive. The agent does not say what
a token hides, so good news speaks of "visible" nodes.

Times are those of the wall clock, which goes on while a laptop sleeps.

In the web UI, silent datacenters delay the lines of the others.
"""

from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from math import inf
from typing import Any, NamedTuple

from agent.commands.support.moments import local_moment
from agent.pools.phrases import MAX_NAMES, shorten
lazy from agent.commands.support.client import ApiError

__all__ = ["SERF", "TONES", "Answer", "Site", "Summary", "is_reachable", "unread"]

PAUSE = 10.0
"""Seconds between two requests for one list, at least."""
BYTES_PER_SECOND = 10_000
"""The most that one list may cost. A long list is read less often."""
ERROR_PAUSE = 30.0
"""Seconds until a failed request is repeated."""
OLD = 30.0
"""Seconds after which an answer is shown with its time."""
MAX_PROBLEM = 120
"""Characters of a refusal that are shown."""
MAX_NAME = 32
"""Characters of a node's name that are shown, so that one name does not fill the line."""
SERF = "serfHealth"
TONES = ("failed", "suspect", "leaving", "left", "alive")
"""The colours of a line, the worst first. They are named after the member states that have them."""

_MAINTENANCE = ("_node_maintenance", "_service_maintenance:")


class Summary(NamedTuple):
    """The line about a datacenter: one of `TONES`, and the words after its name."""

    tone: str
    text: str


_UNREAD = {
    "alive": Summary("suspect", "suspected"),
    "unknown": Summary("suspect", "unknown"),
    "leaderless": Summary("failed", "no leader"),
    "left": Summary("left", "left"),
}


def is_reachable(datacenter: dict[str, Any]) -> bool:
    """Whether an entry of the overview's ``Datacenters`` is worth a request."""
    return datacenter["State"] == "alive" and not datacenter["Suspected"]


def unread(datacenter: dict[str, Any]) -> Summary:
    """Describe a datacenter that is not reachable, by the overview's word."""
    return _UNREAD.get(datacenter["State"], Summary("failed", datacenter["State"]))


class _Check(NamedTuple):
    node: str
    id: str


@dataclass(frozen=True, slots=True)
class Answer:
    """The outcome of one request, which was sent at `at` and may be repeated after `pause`.

    Attributes:
        problem: why there are no `checks`; empty after a success.
    """

    at: float
    pause: float
    checks: tuple[_Check, ...] = ()
    problem: str = ""

    @classmethod
    def of(cls, rows: list[dict[str, Any]], size: int, at: float) -> Answer:
        """Keep a list that took `size` bytes."""
        checks = tuple(_Check(str(row.get("Node")), str(row.get("CheckID"))) for row in rows)
        return cls(at, max(PAUSE, size / BYTES_PER_SECOND), checks)

    @classmethod
    def failed(cls, error: ApiError, at: float) -> Answer:
        """Keep the first sentence of a refusal."""
        if not error.status:
            return cls(at, ERROR_PAUSE, problem="no answer")
        text = str(error).partition("(")[2].removesuffix(")")
        if "rpc error getting client: " in text:
            return cls(at, ERROR_PAUSE, problem="no server answers")
        sentence = text.replace("rpc error making call: ", "").partition(". ")[0]
        problem = shorten(sentence, MAX_PROBLEM) or f"status {error.status}"
        return cls(at, ERROR_PAUSE, problem=problem)

    def age(self, now: float) -> float:
        """Return the seconds since the request. They are endless if the clock was set back."""
        return now - self.at if now >= self.at else inf

    def nodes(self) -> list[str]:
        """Return the nodes whose ``serfHealth`` is in the list."""
        return [check.node for check in self.checks if check.id == SERF]


@dataclass(slots=True)
class Site:
    """A reachable datacenter.

    Attributes:
        answers: the last one for ``critical`` and for ``passing``.
        is_asking: a request is open. A datacenter gets one at a time.
    """

    answers: dict[str, Answer] = field(default_factory=dict)
    is_asking: bool = False

    def due(self, now: float) -> str | None:
        """Return the list that is the longest overdue, if any."""
        critical = self.answers.get("critical")
        wanted = ["critical", "passing"] if critical and not critical.problem else ["critical"]
        state = max(wanted, key=lambda one: self._overdue(one, now))
        return state if self._overdue(state, now) >= 0 else None

    def _overdue(self, state: str, now: float) -> float:
        answer = self.answers.get(state)
        return answer.age(now) - answer.pause if answer else inf

    def receive(self, state: str, answer: Answer) -> None:
        """Store the outcome of the open request."""
        self.is_asking = False
        self.answers[state] = answer
        if passing := self.answers.get("passing"):
            # A failed node may leave the critical list by being removed. That is no recovery.
            failed = set(self.answers["critical"].nodes())
            checks = tuple(check for check in passing.checks if check.node not in failed)
            self.answers["passing"] = replace(passing, checks=checks)

    def summary(self, now: float) -> Summary:
        """Return the worst tone and all findings."""
        critical = self.answers.get("critical")
        if critical is None or critical.problem:
            return _unknown(critical)
        passing = self.answers.get("passing")
        if self._overdue("passing", now) >= OLD and critical.age(now) < OLD:
            passing = None  # as after a sleep: its successor is on the way
        findings = _troubles(critical, passing)
        if not critical.nodes():
            findings.append(_alive(passing))
        tone, text = findings[0].tone, " · ".join(one.text for one in findings)
        if critical.age(now) >= OLD:
            return Summary("left" if tone == "alive" else tone, f"at {_clock(critical)}, {text}")
        if passing and passing.nodes() and passing.age(now) >= OLD:
            text += f" (counted at {_clock(passing)})"
        return Summary(tone, text)


def _troubles(critical: Answer, passing: Answer | None) -> list[Summary]:
    """Describe the failed nodes, the other critical checks and the maintenance, in this order."""
    others = [check for check in critical.checks if check.id != SERF]
    resting = [check.node for check in others if check.id.startswith(_MAINTENANCE)]
    broken = [check.node for check in others if not check.id.startswith(_MAINTENANCE)]
    findings = []
    if failed := critical.nodes():
        count = _counted(len(failed), "node")
        if passing and not passing.problem:
            count = f"{len(failed):,} of {_counted(len(failed) + len(passing.nodes()), 'node')}"
        findings.append(Summary("failed", f"{count} failed: {_some(failed)}"))
    if broken:
        count = _counted(len(broken), "critical check")
        findings.append(Summary("failed", f"{count} on {_some(broken)}"))
    if resting:
        findings.append(Summary("leaving", f"maintenance on {_some(resting)}"))
    return findings


def _alive(passing: Answer | None) -> Summary:
    if passing and (nodes := passing.nodes()):
        return Summary("alive", f"{_counted(len(nodes), 'visible node')} alive")
    return _unknown(passing)


def _unknown(answer: Answer | None) -> Summary:
    """Say why no node is known. It is no alarm: some tokens and a far Consul never show any."""
    if answer is None:
        return Summary("left", "asking…")
    return Summary("left", f"nodes unknown: {answer.problem or 'this token sees none'}")


def _counted(count: int, noun: str) -> str:
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"


def _some(nodes: list[str]) -> str:
    """Name the first few nodes, and count the others. A single other one is named too."""
    names = [shorten(name, MAX_NAME) for name in dict.fromkeys(nodes)]
    if len(names) <= MAX_NAMES + 1:
        return ", ".join(names)
    return f"{', '.join(names[:MAX_NAMES])} and {len(names) - MAX_NAMES:,} more"


def _clock(answer: Answer) -> str:
    return local_moment(datetime.fromtimestamp(answer.at, UTC).isoformat())
