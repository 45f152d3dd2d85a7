"""The history of a real or simulated experiment, and the figures derived from it."""

from __future__ import annotations

from bisect import bisect_right
from dataclasses import asdict, dataclass, field, replace
from statistics import median
from typing import TYPE_CHECKING, Any

from simulations.cluster.results.reach import Reach
from simulations.local.agent import ALIVE, FAILED

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from simulations.cluster.results.outcomes import ProgramRun, Verdict
    from simulations.cluster.results.reach import Query
    from simulations.cluster.results.set_checks import Findings
    from simulations.plans.plan import Step

__all__ = ["NAMESPACES", "ONE_WAY", "OWN_SOCKETS", "Deed", "Fired", "Record", "figures"]

NAMESPACES, OWN_SOCKETS = "namespaces", "own sockets"
"""The values of `Record.mechanism`."""
ONE_WAY = "seconds from one process to another"
"""The key of the measured latency in `Record.facts`."""
_NEVER = float("inf")
_STARTS = frozenset({"restart", "join"})
_CUTS = frozenset({"partition", "cut"})
_UNTIL_HEALED = _CUTS | {"loss", "duplicate", "reorder", "delay", "slow", "disk_full", "seed_name"}
"""Faults that last until a heal if they have no duration."""
_MESSAGES = frozenset({"fire", "ask", "tags", "plaintext", "rotate_key"})
_INSTANT = 0.1
"""A ``fire`` that takes fewer seconds than this is shown without a length."""
_STEP = 1.0
"""A process start or exit within this many seconds of a step is attributed to that step."""


@dataclass(frozen=True, slots=True)
class Deed:
    """A step of the plan that was carried out."""

    at: float
    """Seconds since the start."""
    until: float
    """When the fault ended. Equals `at` for instantaneous steps."""
    what: str
    """The action."""
    whom: tuple[str, ...]
    """The nodes that were chosen."""
    step: int | None = None
    """The step's index in the plan."""

    @property
    def on_pool(self) -> bool:
        """False for a step that affects only a program, such as ``kill app``."""
        return " " not in self.what

    @property
    def action(self) -> str:
        """The action without the name of a program."""
        return self.what.partition(" ")[0]

    @property
    def is_fault(self) -> bool:
        """Whether it harms its nodes or their programs."""
        return self.action not in {*_MESSAGES, "join", "heal"}

    @property
    def affects_members(self) -> bool:
        """Whether it can change who is seen alive. A fired event, for example, cannot."""
        return self.on_pool and self.what not in _MESSAGES


@dataclass(slots=True)
class Fired:
    """A user event."""

    at: float
    name: str
    by: str
    arrived: dict[str, float] = field(default_factory=dict)
    """The arrival time at each node, in seconds since the start."""
    step: int | None = None
    """The index of the step that fired it."""
    via: str = ""
    """The server that accepted it, if it was fired for another datacenter."""

    @property
    def source(self) -> str:
        """The node that spreads it in its pool."""
        return self.via or self.by


@dataclass(slots=True)
class _Life:
    began: float
    ended: float | None = None
    how: str = ""


class Record:
    """The history of one experiment. Times are seconds since all nodes had joined.

    Args:
        origin: ``processes`` or ``simulator``.
    """

    def __init__(self, origin: str) -> None:
        self.origin = origin
        self.mechanism: str | None = None
        """`NAMESPACES` or `OWN_SOCKETS`, on processes, if the plan needs more than signals."""
        self.length = 0.0
        """The duration in seconds, including the time to settle."""
        self.healed_at = 0.0
        """When the final heal began, on processes."""
        self.deeds: list[Deed] = []
        self.events: dict[str, Fired] = {}
        self.queries: list[Query] = []
        self.changes: list[tuple[float, str, str, int]] = []
        """Tuples of (time, observer, member, status). Status 0 means the member was reaped."""
        self.lives: dict[str, list[_Life]] = {}
        self.pauses: list[tuple[float, float, str]] = []
        self.facts: dict[str, Any] = {}
        """Additional measurements, such as CPU time."""
        self.problems: list[str] = []
        """Steps that did not work, and why."""
        self.warnings: list[str] = []
        """Sentences for the summary, about things that weaken the verdict without failing the run."""
        self.failed_steps: dict[int, str] = {}
        """The first problem of each step that has one, by the step's index."""
        self.packets: dict[int, int] = {}
        """The packets that each ended network fault touched, by the step's index. Only on processes."""
        self.idle: set[int] = set()
        """The steps whose network fault ended without touching a packet. Only in virtual time."""
        self.verdicts: list[Verdict] = []
        self.runs: list[ProgramRun] = []
        self.workload: Findings | None = None
        self.seed_totals = ""
        """A sentence with the workload's counts over all seeds, if this run stands for several."""
        self.guests: set[str] = set()
        """Members that are not nodes of the plan, such as programs that embed the library."""
        self.logs: dict[tuple[str, str], Path] = {}
        """Log files by node and program. The agent's program is the empty string."""
        self.files: list[str] = []
        """The names of the other files and folders that the run saved beside its logs."""
        self.stopped = False
        """The run was stopped at its first failure, so the nodes had no time to settle."""
        self.epoch = 0.0
        """The Unix time of second 0, for finding lines in the logs."""

    @property
    def kind(self) -> str:
        """What reports call the nodes."""
        return "agents" if self.origin == "processes" else "simulated nodes"

    # Recording

    def begin(self, nodes: Iterable[str]) -> None:
        """Record the initial nodes, which all see each other alive."""
        self.lives = {name: [_Life(0.0)] for name in nodes}

    def did(
        self, at: float, until: float, what: str, whom: Iterable[str], step: int | None = None
    ) -> None:
        """Record a completed step."""
        self.deeds.append(Deed(at, until, what, tuple(whom), step))

    def step_failed(self, number: int, step: Step, why: str) -> None:
        """Record that the step with this index did less than it says."""
        if number not in self.failed_steps:
            problem = f"{step.display_name(number)} ({step.do} at {step.at:g} s): {why}"
            self.failed_steps[number] = problem
            self.problems.append(problem)

    def began(self, name: str, at: float) -> None:
        """Record a later process start. The new process has an empty view."""
        self.lives.setdefault(name, []).append(_Life(at))

    def ended(self, name: str, at: float, how: str) -> None:
        """Record that a process ended by ``kill``, ``leave`` or ``restart``."""
        life = self.lives[name][-1]
        life.ended, life.how = at, how

    def paused(self, name: str, at: float, until: float) -> None:
        """Record a pause."""
        self.pauses.append((at, until, name))

    def fired(self, key: str, name: str, by: str, at: float, step: int | None = None) -> None:
        """Record a fired user event under its unique `key`."""
        known = self.events.get(key)
        self.events[key] = Fired(at, name, by, known.arrived if known else {}, step)

    def arrived(self, key: str, at_node: str, at: float) -> None:
        """Record an event's first arrival at a node. May be called before `fired`."""
        event = self.events.setdefault(key, Fired(at, "", ""))
        event.arrived.setdefault(at_node, at)

    def saw(self, by: str, about: str, status: int, at: float) -> None:
        """Record a status change in one node's view."""
        self.changes.append((at, by, about, status))

    def end_faults(self, end: float) -> None:
        """Let each fault last as long as it did: until a heal at most.

        The final heal came at `end`, or when the last expectation or aimed step had ended.
        """
        heals = [deed.at for deed in self.deeds if deed.what == "heal"]
        end = max([end, self.healed_at, *(verdict.until or 0.0 for verdict in self.verdicts)])
        for index, deed in enumerate(self.deeds):
            heal = min((at for at in heals if at > deed.at), default=max(end, deed.at))
            endless = deed.until == deed.at and deed.action in _UNTIL_HEALED
            if endless or deed.until > heal:
                self.deeds[index] = replace(deed, until=heal)

    # Figures

    def packets_of(self, deed: Deed) -> int | None:
        """Return how many packets a network fault touched, or None if they were not counted."""
        return None if deed.step is None else self.packets.get(deed.step)

    def had_effect(self, number: int, step: Step) -> bool:
        """Return whether the step with this index was carried out, and met a node or a packet."""
        done = any(deed.step == number and (deed.whom or not step.nodes) for deed in self.deeds)
        idle = number in self.idle or self.packets.get(number) == 0
        return done and not idle and number not in self.failed_steps

    def recovered_between(self, start: float, end: float) -> bool:
        """Return whether a fault ended in this time: by itself, by a heal or by a start."""
        return any(
            start < deed.until <= end
            for deed in self.deeds
            if deed.until > deed.at or deed.action in {"heal", *_STARTS}
        )

    def running(self, name: str, at: float) -> bool:
        """Return whether the node was running at time `at`."""
        return any(
            life.began <= at and (life.ended is None or at < life.ended)
            for life in self.lives.get(name, ())
        )

    def pool_of(self, name: str) -> Collection[str]:  # noqa: ARG002 - for datacenters
        """Return the nodes that share a LAN pool with this member."""
        return self.lives

    def running_at(self, at: float, member: str) -> list[str]:
        """Return the nodes of a member's pool that were running at time `at`."""
        return [name for name in self.pool_of(member) if self.running(name, at)]

    def ran_on(self, name: str, since: float) -> bool:
        """Return whether one process of the node ran from `since` to the end.

        This decides what the pool owes, and so the exit status. Figures must not use it, because
        a later restart would hide a slow or missing delivery.
        """
        return (
            self.running(name, since)
            and self.lives[name][-1].began <= since
            and self.lives[name][-1].ended is None
        )

    def event_reaches(self) -> dict[str, Reach]:
        """Return what became of each event at the nodes that ran when it was fired."""
        found = {}
        for key, event in self.events.items():
            if not event.by:  # a program fired it
                continue
            nodes = self.running_at(event.at, event.source)
            arrived = event.arrived
            delays = {name: arrived[name] - event.at for name in nodes if name in arrived}
            missed = [name for name in nodes if name not in arrived]
            found[key] = Reach(event.at, delays, missed, self._waited(missed, event.at), event.by)
        return found

    def spreads(self) -> dict[str, list[float]]:
        """Return each event's sorted delays at the other nodes that ran when it was fired."""
        return {key: reach.times for key, reach in self.event_reaches().items()}

    def silent(self, query: Query) -> list[str]:
        """Return the nodes that ran when a query was sent, and did not reply."""
        replied = {*query.acknowledged, *query.answered}
        return [name for name in self.running_at(query.at, query.by) if name not in replied]

    def shown_until(self, deed: Deed) -> float:
        """Return the end of a step in reports. Many events take time to fire.

        `Deed.until` stays the end of a fault, on which verdicts depend.
        """
        if deed.what != "fire" or deed.step is None:
            return deed.until
        last = max((e.at for e in self.events.values() if e.step == deed.step), default=deed.at)
        return last if last - deed.at >= _INSTANT else deed.until

    def overhead(self) -> float:
        """Estimate API overhead as the median delay until a node lists its own event."""
        return (
            _median([e.arrived[e.by] - e.at for e in self.events.values() if e.by in e.arrived])
            or 0.0
        )

    def undelivered(self) -> int:
        """Count the missing event deliveries that fail the run: at nodes that kept running.

        An event is skipped if its sender stopped before any other node received it.
        """
        return sum(
            name not in event.arrived
            for event in self.events.values()
            if event.by
            and (self.ran_on(event.source, event.at) or event.arrived.keys() - {event.source})
            for name in self.pool_of(event.source)
            if self.ran_on(name, event.at)
        )

    def kill_reaches(self) -> dict[str, Reach]:
        """Return which nodes showed each killed node as failed before it started again.

        Paused observers are included. A kill that no node could notice is omitted.
        """
        found = {}
        for name, lives in self.lives.items():
            for number, life in enumerate(lives):
                if life.how != "kill" or life.ended is None:
                    continue
                after = lives[number + 1].began if number + 1 < len(lives) else _NEVER
                if (reach := self._kill_reach(name, life.ended, after)).others:
                    found[_kill(name, life.ended)] = reach
        return found

    def _kill_reach(self, name: str, killed: float, restarted: float) -> Reach:
        first: dict[str, float] = {}
        before: dict[str, tuple[float, int]] = {}
        for at, by, about, status in self.changes:
            if about != name:
                continue
            if at < killed:
                before[by] = (at, status)
            elif status == FAILED and at < restarted:
                first.setdefault(by, at - killed)
        # A node that already showed it as failed, as in a partition, has nothing to notice.
        excused = {
            by
            for by, (at, status) in before.items()
            if status == FAILED and not any(at < life.began <= killed for life in self.lives[by])
        }
        # On processes, the victims of one step are recorded microseconds apart.
        for deed in self.deeds:
            if deed.what == "kill" and name in deed.whom and deed.at <= killed <= deed.at + _STEP:
                excused.update(deed.whom)
        nodes = self.running_at(killed, name)
        delays = {by: first[by] for by in nodes if by in first}
        missed = [by for by in nodes if by not in first and by not in excused]
        return Reach(killed, delays, missed, min(self._waited(missed, killed), restarted - killed))

    def _waited(self, names: Iterable[str], since: float) -> float:
        """Return the longest time for which one of the nodes ran on after `since`, without a stop."""
        ends = [
            self.length if life.ended is None else life.ended
            for name in names
            for life in self.lives[name]
            if life.began <= since
        ]
        return max([since, *ends]) - since

    def detections(self) -> dict[str, list[float]]:
        """Return the sorted detection delays of each kill that some node noticed."""
        return {key: reach.times for key, reach in self.kill_reaches().items() if reach.delays}

    def false_alarms(self) -> int:
        """Count how often a running, unpaused member was reported as failed."""
        return sum(
            status == FAILED
            and self.running(about, at)
            and not any(
                name == about and start <= at <= until for start, until, name in self.pauses
            )
            for at, _, about, status in self.changes
        )

    def recoveries(self) -> list[tuple[Deed, float | None]]:
        """Return the seconds from the end of each step until all views were correct.

        A view is correct if it shows exactly the running nodes alive. The value is None if the next
        step that affects members came first.
        """
        right = self._right_spans()
        ends = [end for _, end in right]
        found: list[tuple[Deed, float | None]] = []
        for deed in sorted(self.deeds, key=lambda deed: deed.at):
            since = self._done_at(deed)
            limit = self._next_step_after(since)
            at = bisect_right(ends, since)
            took = max(0.0, right[at][0] - since) if at < len(right) else _NEVER
            found.append((deed, took if since + took < limit or not took else None))
        return found

    def relapses(self) -> dict[int | None, float]:
        """Return, by step, how long its agreement held, if that ended before the next step."""
        right = self._right_spans()
        ends = [end for _, end in right]
        found = {}
        for deed in self.deeds:
            since = self._done_at(deed)
            at = bisect_right(ends, since)
            if at < len(right) and ends[at] < self._next_step_after(since):
                found[deed.step] = ends[at] - max(since, right[at][0])
        return found

    def _next_step_after(self, second: float) -> float:
        later = (deed.at for deed in self.deeds if deed.at > second and deed.affects_members)
        return min(later, default=_NEVER)

    def _done_at(self, deed: Deed) -> float:
        """Return when a step finished, including the process starts and exits it caused."""
        turns = [
            turn
            for name in deed.whom
            for life in self.lives.get(name, ())
            # A start that soon follows a kill belongs to another step.
            for turn in (life.ended, None if deed.what == "kill" else life.began)
            if turn is not None and deed.at <= turn <= deed.at + _STEP
        ]
        return max([deed.until, *turns])

    def settled(self) -> bool:
        """Whether every view was right in the end."""
        spans = self._right_spans()
        return bool(spans) and spans[-1][1] == _NEVER

    def _right_spans(self) -> list[tuple[float, float]]:
        """Return the intervals in which all views were correct."""
        spans: list[tuple[float, float]] = []
        right_since: float | None = None
        for at, wrong in self.wrong_entries():
            if wrong and right_since is not None:
                spans.append((right_since, at))
                right_since = None
            elif not wrong and right_since is None:
                right_since = at
        return spans if right_since is None else [*spans, (right_since, _NEVER)]

    def wrong_entries(self) -> Iterator[tuple[float, int]]:
        """Yield (time, number of wrong entries in all views) after each change."""
        running = {name for name, lives in self.lives.items() if not lives[0].began}
        views = {name: set(running) for name in running}
        wrong = 0
        yield 0.0, wrong
        for at, name, about, status in self._history():
            if about is None:
                if status == ALIVE:
                    running.add(name)
                    views[name] = set()
                else:
                    running.discard(name)
                wrong = sum(len(views[node] ^ running) for node in running)
            elif name in running:
                view = views[name]
                wrong -= (about in view) != (about in running)
                (view.add if status == ALIVE else view.discard)(about)
                wrong += (about in view) != (about in running)
            yield at, wrong

    def _history(self) -> list[tuple[float, str, str | None, int]]:
        """Return view changes and process starts and exits (with member None), by time."""
        turns: list[tuple[float, str, str | None, int]] = []
        for name, lives in self.lives.items():
            for life in lives:
                if life.began:
                    turns.append((life.began, name, None, ALIVE))
                if life.ended is not None:
                    turns.append((life.ended, name, None, 0))
        changes = [change for change in self.changes if change[2] not in self.guests]
        return sorted([*turns, *changes], key=lambda item: item[0])

    def expectations(self) -> list[dict[str, Any]]:
        """Return the verdicts in a JSON-serialisable form."""
        return [asdict(verdict) for verdict in self.verdicts]

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        return {
            "origin": self.origin,
            "mechanism": self.mechanism,
            "figures": figures([self]),
            "settled": self.settled(),
            "stopped": self.stopped,
            "deeds": [
                {
                    "at": deed.at,
                    "until": deed.until,
                    "what": deed.what,
                    "whom": list(deed.whom),
                    "right_after": seconds,
                    "step": deed.step,
                    "packets": self.packets_of(deed),
                }
                for deed, seconds in self.recoveries()
            ],
            "events": [
                {
                    "at": self.events[key].at,
                    "name": self.events[key].name,
                    "by": self.events[key].by,
                    "seconds": reach.times,
                    "step": self.events[key].step,
                    "reached": reach.delays,
                    "missed": reach.missed,
                }
                for key, reach in self.event_reaches().items()
            ],
            "undelivered": self.undelivered(),
            "queries": [{**asdict(one), "silent": self.silent(one)} for one in self.queries],
            "detections": self.detections(),
            "kills": {
                key: {"noticed": reach.delays, "missed": reach.missed}
                for key, reach in self.kill_reaches().items()
            },
            "facts": self.facts,
            "problems": self.problems,
            "warnings": self.warnings,
            "files": self.files,
            "expectations": self.expectations(),
            "programs": [asdict(run) for run in self.runs],
            "workload": self.workload.to_dict() if self.workload else None,
            "guests": sorted(self.guests),
            "logs": [
                {"node": node, "program": program, "file": path.name}
                for (node, program), path in sorted(self.logs.items())
            ],
        }


def figures(records: Sequence[Record]) -> dict[str, float | None]:
    """Summarise one or more runs of a plan.

    A figure without samples is None. A time until all nodes were reached is only a lower bound
    if some node never was, which other figures count. Kills that no node noticed have no time.
    """
    events = [reach for record in records for reach in record.event_reaches().values()]
    kills = [reach for record in records for reach in record.kill_reaches().values()]
    deliveries = [time for reach in events for time in reach.times]
    at_all = [reach.until_all for reach in events if reach.others]
    detections = [reach.times for reach in kills if reach.delays]
    recoveries = [found for record in records for found in record.recoveries()]
    runs = len(records)
    return {
        "events": len(events) / runs,
        "deliveries missing": sum(len(reach.missed) for reach in events) / runs,
        "event at a node, s": _median(deliveries),
        "event at a node, worst s": max(deliveries, default=None),
        "event at all, s": _median(at_all),
        "event at all, worst s": max(at_all, default=None),
        "kills noticed": len(detections) / runs,
        "kill noticed first, s": _median([times[0] for times in detections]),
        "kill noticed by a node, s": _median([t for times in detections for t in times]),
        "kill noticed by a node, worst s": max((times[-1] for times in detections), default=None),
        "kill noticed by all, s": _median([reach.until_all for reach in kills if reach.delays]),
        "detections missing": sum(len(reach.missed) for reach in kills) / runs,
        "running members said failed": sum(record.false_alarms() for record in records) / runs,
        "views right after a start, s": _after(_STARTS, recoveries),
        "views right after a cut, s": _after(_CUTS, recoveries),
    }


def _kill(name: str, at: float) -> str:
    return f"{name} at {at:.1f} s"


def _after(kinds: frozenset[str], recoveries: Iterable[tuple[Deed, float | None]]) -> float | None:
    return _median([took for deed, took in recoveries if took is not None and deed.what in kinds])


def _median(values: Sequence[float]) -> float | None:
    return median(values) if values else None
