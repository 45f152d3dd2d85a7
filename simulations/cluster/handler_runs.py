"""Read what the agents of a plan record about the runs of their handlers, watches and checks.

See `agent.process.run_notes` for the files.
"""

import json
import sys
from operator import attrgetter, itemgetter
from typing import Any
lazy from collections.abc import Iterable
lazy from pathlib import Path

from simulations.cluster.results.outcomes import HandlerRun, Outcome
from simulations.local.keeper import status_of
lazy from simulations.cluster.host import Host
lazy from simulations.cluster.results.record import Record

__all__ = ["HandlerRuns"]

VARIABLE = "GOSSIP_SIMULATED_RUNS"
FILE = "runs.jsonl"
"""In a node's folder, beside its data directory, so that no fault of the disk reaches it."""
type _Fact = dict[str, Any]


class _Notes:
    """The file of one node, through all its starts."""

    def __init__(self, path: Path) -> None:
        self.definitions: dict[str, _Fact] = {}
        """The handlers, watches and checks, by key."""
        self.running: dict[tuple[int, int], _Fact] = {}
        """The runs without an end, by the agent's process ID and the run's number."""
        self.ended: list[_Fact] = []
        self._path = path
        self._offset = 0

    def read(self) -> None:
        """Take the whole lines that have been added."""
        try:
            with self._path.open("rb") as file:
                file.seek(self._offset)
                lines = [line for line in file if line.endswith(b"\n")]
        except FileNotFoundError:  # the agent has nothing to run
            return
        self._offset += sum(map(len, lines))
        for fact in map(json.loads, lines):
            if "run" not in fact:
                self.definitions.setdefault(fact["key"], fact)
            elif "ended" in fact:
                self.running.pop(tuple(fact["run"]), None)
                self.ended.append(fact)
            else:
                self.running[tuple(fact["run"])] = fact


class HandlerRuns:
    """The runs on all nodes. `folder` has a folder for each node."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._notes: dict[str, _Notes] = {}

    def environment(self, node: str) -> dict[str, str]:
        """Return the variable that makes a node's agent record its runs."""
        return {VARIABLE: str(self._folder / node / FILE)}

    def is_handling(self, host: Host, event: str) -> bool:
        """Whether a handler or watch runs for an event of this name on a node now."""
        process = host.agent.process
        if not process.running:
            return False
        running = self._read(host.name).running.items()
        own = [fact for (pid, _), fact in running if pid == process.pid and event in fact["events"]]
        return not all(map(_has_exited, own))

    def add_to(self, record: Record, begun: float) -> None:
        """Fill `Record.handler_runs` and `Record.never_ran`, once no agent runs any more.

        `begun` is the monotonic time of second 0.
        """
        defined: dict[str, _Fact] = {}
        ran: set[str] = set()
        for node in record.lives:
            notes = self._read(node)
            defined |= notes.definitions
            facts = sorted([*notes.ended, *notes.running.values()], key=lambda fact: fact["began"])
            for fact in facts:
                if fact["events"] or not defined[fact["key"]]["is_for_events"]:
                    ran.add(fact["key"])
            runs = (_run_of(fact, node, notes, record, begun) for fact in facts)
            record.handler_runs += _without_repeated_checks(runs)
        record.has_handlers = bool(defined)
        idle = (one for key, one in defined.items() if key not in ran)
        record.never_ran = [(one["name"], one["is_for_events"]) for one in idle]

    def _read(self, node: str) -> _Notes:
        if node not in self._notes:
            self._notes[node] = _Notes(self._folder / node / FILE)
        self._notes[node].read()
        return self._notes[node]


def _has_exited(fact: _Fact) -> bool:
    """Whether a handler's program has ended, which a paused agent records late. Only Linux can tell."""
    return sys.platform == "linux" and "pid" in fact and status_of(fact["pid"])[0] in b"XZ"


def _run_of(fact: _Fact, node: str, notes: _Notes, record: Record, begun: float) -> HandlerRun:
    kind, name = itemgetter("kind", "name")(notes.definitions[fact["key"]])
    began = max(fact["began"] - begun, 0.0)
    if "ended" in fact:
        ended, outcome = max(fact["ended"] - begun, 0.0), Outcome(fact["outcome"])
    else:
        life = max(
            (one for one in record.lives[node] if one.began <= began), key=attrgetter("began")
        )
        outcome = Outcome.UNFINISHED if life.ended is None else Outcome.INTERRUPTED
        ended = max(began, record.length if life.ended is None else life.ended)
    events = tuple(fact["events"])
    why = fact.get("why", "")
    return HandlerRun(node, kind, name, events, fact["is_fired"], began, ended, outcome, why)


def _without_repeated_checks(runs: Iterable[HandlerRun]) -> list[HandlerRun]:
    """Keep the first run of a check on one node, and the first that could not start."""
    seen = set()
    kept = []
    for run in runs:
        sort = run.name, run.outcome is Outcome.NOT_STARTED
        if run.kind != "check" or sort not in seen:
            seen.add(sort)
            kept.append(run)
    return kept
