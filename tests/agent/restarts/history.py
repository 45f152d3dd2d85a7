"""What was fired, what the handlers ran and what the receipts said, and the rules between them.

All times are ticks of one counter: they give an order, and no duration.
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any
lazy from collections.abc import Iterator

__all__ = ["FAULTS", "HANDLERS", "Answer", "Fault", "Fired", "History", "Run", "judge", "met"]

HANDLERS = ("serf", "script", "webhook")
FAULTS = {
    "kill": HANDLERS,
    "stop": HANDLERS,
    "edit": ("script",),
    "rotate": ("webhook",),
    "missing": ("script",),
    "outage": ("webhook",),
}
"""The handlers that each kind of fault affects."""
GOOD = ("handled", "received", "filtered", "unsupported")


@dataclass
class Fired:
    """An event. `series` is the process that fired it: only its own events have an order."""

    series: str
    at: int


@dataclass
class Run:
    """One run of a handler, as the handler recorded it. A webhook's `status` is that of HTTP."""

    member: str
    handler: str
    events: list[str]
    start: int
    missed: int = 0
    end: float = math.inf
    status: int | None = None
    stderr: str = ""


@dataclass
class Fault:
    """A fault at a member, until the member has recovered."""

    kind: str
    member: str
    start: int
    end: float = math.inf


@dataclass
class Answer:
    """The `receipts` of an event, as the agent `sender` gave them."""

    event: str
    sender: str
    start: int
    end: int
    receipts: dict[str, Any]


@dataclass
class History:
    """All observations, each kind in the order of its start. Every member has all `HANDLERS`."""

    members: tuple[str, ...]
    fired: dict[str, Fired] = field(default_factory=dict)
    runs: list[Run] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    answers: list[Answer] = field(default_factory=list)

    def runs_of(self, member: str, handler: str) -> list[Run]:
        """Return the runs of one handler."""
        return [run for run in self.runs if (run.member, run.handler) == (member, handler)]


def judge(history: History) -> list[str]:
    """Describe each violation, as ``RULE: details``."""
    wrong = []
    for member in history.members:
        for handler in HANDLERS:
            runs = history.runs_of(member, handler)
            kills = [one for one in history.faults if (one.kind, one.member) == ("kill", member)]
            found = (*_order(history, runs), *_losses(history, runs, kills))
            wrong += [f"{rule}: {member}'s {handler} handler {text}" for rule, text in found]
    return [*wrong, *_receipts(history), *_evidence(history)]


def met(history: History, fault: Fault) -> bool:
    """Whether a fault interrupted a run with events, or kept an event from a handler."""
    runs = [run for run in history.runs if run.member == fault.member and run.events]
    affected = FAULTS[fault.kind]
    if fault.kind not in {"missing", "outage"}:
        return any(run.handler in affected and run.start < fault.start < run.end for run in runs)
    arrived = {name for run in runs if fault.start < run.start < fault.end for name in run.events}
    return bool(
        arrived.difference(
            *(r.events for r in runs if r.handler in affected and r.start < fault.end)
        )
    )


def _order(history: History, runs: list[Run]) -> Iterator[tuple[str, str]]:
    names = Counter(name for run in runs for name in run.events)
    if repeated := [name for name, times in names.items() if times > 1]:
        yield "twice", f"repeated {len(repeated)} events, first {repeated[:3]}"
    newest: dict[str, int] = {}
    for name in names:
        if (event := history.fired.get(name)) is None:
            yield "invented", f"ran {name}, which nobody fired"
            continue
        if event.at < newest.get(event.series, 0):
            yield "order", f"ran {name} after a later event of its sender"
        newest[event.series] = event.at


def _losses(history: History, runs: list[Run], kills: list[Fault]) -> Iterator[tuple[str, str]]:
    """Check one handler. An event whose ``fire`` got no answer need not run."""
    ran = {name for run in runs for name in run.events}
    lost = sorted({answer.event for answer in history.answers} - ran)
    if len(lost) > (counted := sum(run.missed for run in runs)):
        yield "uncounted", f"lost {len(lost)} events and was told of {counted}, first {lost[:3]}"
    if unexcused := [name for name in lost if not _is_excused(history, name, runs, kills)]:
        yield "lost", f"never ran {len(unexcused)} events without a kill, first {unexcused[:3]}"
    starts = [0, *(run.start for run in runs), math.inf]
    for before, run, after in zip(starts, runs, starts[2:], strict=False):
        if run.missed and not any(kill.start < run.start and before < kill.end for kill in kills):
            yield "lost", f"was told of {run.missed} missed events, and no kill explains it"
        is_killed = any(kill.start < after and run.start < kill.end for kill in kills)
        if run.status is None and not is_killed:
            yield "cut off", f"did not finish its run for {run.events[:3]}"


def _is_excused(history: History, name: str, runs: list[Run], kills: list[Fault]) -> bool:
    """Whether a kill came after the event was fired, and before the handler went past it."""
    event = history.fired[name]
    later = {n for n, e in history.fired.items() if e.series == event.series and e.at > event.at}
    passed = next((run.start for run in runs if later.intersection(run.events)), math.inf)
    return any(event.at < kill.start and kill.start < passed for kill in kills)


def _receipts(history: History) -> Iterator[str]:
    covering = defaultdict(list)
    for run in history.runs:
        for name in run.events:
            covering[run.member, name].append(run)
    for answer in history.answers:
        handled = set()
        for member, receipt in answer.receipts["Members"].items():
            runs = [run for run in covering[member, answer.event] if run.end < answer.end]
            if found := _refute(receipt, runs):
                yield f"{found[0]}: {member} is {receipt['State']} for {answer.event}, {found[1]}"
            elif receipt["State"] == "handled":
                handled.add(member)
        # Receipts cover the members that the sender knows, and it knows none until it has rejoined.
        is_rejoining = any(
            one.kind in {"kill", "stop"} and one.member == answer.sender
            for one in history.faults
            if one.start < answer.end and answer.start < one.end
        )
        due = {answer.sender, *answer.receipts["Members"]} if is_rejoining else {*history.members}
        if answer.receipts["Complete"] and due - handled:
            yield f"complete: {answer.event} is complete without {sorted(due - handled)}"


def _refute(receipt: dict[str, Any], runs: list[Run]) -> tuple[str, str] | None:
    """Compare a receipt with its member's runs for the event that had ended by then."""
    state, status = receipt["State"], receipt["Exit"]
    succeeded = {run.handler for run in runs if run.status in {0, 200}}
    if state in GOOD and (state != "handled" or succeeded != set(HANDLERS)):
        return "handled", f"but the handlers that succeeded are {sorted(succeeded)}"
    if state == "failed" and status is not None:
        said = [run.stderr for run in runs if status and run.status == status]
        if not said:
            return "failed", f"but no handler failed with {status}"
        if (stderr := (receipt.get("Stderr") or "").strip()) not in said:
            return "stderr", f"with {stderr!r} instead of {said[0]!r}"
    return None


def _evidence(history: History) -> Iterator[str]:
    for kind in FAULTS:
        if not any(met(history, one) for one in history.faults if one.kind == kind):
            yield f"evidence: no fault of the kind {kind} met an event"
    if not any(run.events for run in history.runs):
        yield "evidence: no handler ran an event"
    results = [answer.receipts for answer in history.answers]
    if not any(result["Complete"] for result in results):
        yield "evidence: no receipts were complete"
    if not any(one["Exit"] for result in results for one in result["Members"].values()):
        yield "evidence: no receipt had the exit status of a failure"
