"""The figures of one plan on real processes beside those in the simulator."""

import os
from dataclasses import asdict, dataclass
from statistics import median
from typing import Any, Final
lazy from collections.abc import Iterable, Iterator, Mapping, Sequence

from simulations.cluster.results.alarms import accused
from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.figures import figures
from simulations.cluster.results.reach import event_reaches, kill_reaches
from simulations.cluster.results.record import ONE_WAY
from simulations.cluster.results.record_json import record_json
from simulations.cluster.results.samples import api_delay
lazy from simulations.cluster.results.reach import Reach
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["COMPARED", "TOLERANCE", "WITHIN", "Comparison"]

TOLERANCE = 0.15
"""The largest accepted difference, as a fraction of the real figure."""
WITHIN = f"{100 * TOLERANCE:g} %"
_IN_THE_WAN: Final = "kill noticed by the WAN pool, s"
COMPARED: Final = {
    "event at a node, s": "event",
    "event at all, s": "event",
    "kill noticed first, s": "kill",
    "kill noticed by a node, s": "kill",
    "kill noticed by all, s": "kill",
    _IN_THE_WAN: "server kill",
}
"""The figures that must be within the tolerance, each with what one of its samples is.

The other figures are only reported.
"""
type Row = tuple[str, float | None, float | None, float | None]
"""A figure's name, real value, simulated value and relative difference."""


@dataclass(frozen=True)
class Comparison:
    """One run of a plan on processes and several in virtual time.

    The virtual runs use seeds 1, 2, ... and the latency measured in the real run.
    """

    plan: "Plan"
    real: Record
    virtual: Sequence[Record]

    def rows(self) -> list[Row]:
        """Return all figures. They count every node that ran at the time."""
        return _rows(figures([self.real]), figures(self.virtual))

    def judged(self) -> list[Row]:
        """Return the figures that decide the exit status, at the nodes that ran to the end.

        Whether a node is reached just before it stops is chance, not a fault of the simulator.
        """
        rows = _rows(_judged_figures([self.real]), _judged_figures(self.virtual))
        return [row for row in rows if self.plan.datacenters or row[0] != _IN_THE_WAN]

    def far(self) -> list[str]:
        """The compared figures that differ by more than `TOLERANCE`, or that only one side has."""
        return [
            name
            for name, real, virtual, difference in self.judged()
            if (real != virtual if difference is None else abs(difference) > TOLERANCE)
        ]

    def single_sample(self) -> list[str]:
        """The compared figures for which one side has just one sample.

        A sample is an event or a kill. Its delays at several nodes are not independent: one node
        detects a kill, and the others mostly hear of it from that one.
        """
        sides = _samples([self.real]), _samples(self.virtual)
        return [name for name in COMPARED if any(len(side[COMPARED[name]]) == 1 for side in sides)]

    def caveats(self) -> list[str]:
        """Say which times are judged by a `single_sample`, and how to get more samples."""
        real, virtual = _samples([self.real]), _samples(self.virtual)
        found = []
        for source in real:
            sides = {"on the agents": real[source], "in the simulator": virtual[source]}
            if single := [where for where, samples in sides.items() if len(samples) == 1]:
                more = f"{source}s to the plan" if len(real[source]) == 1 else "seeds"
                found.append(
                    f"The times of {source}s are judged by a single sample: 1 {source} "
                    f"{' and 1 '.join(single)}. Chance alone can move one sample by more than "
                    f"{WITHIN}, so add {more}."
                )
        return found

    @property
    def problems(self) -> list[str]:
        """The problems and unmet expectations of all runs, each labelled with its run."""
        runs = {f"simulator, seed {seed}": one for seed, one in enumerate(self.virtual, 1)}
        found = []
        for label, record in {"processes": self.real, **runs}.items():
            found += [f"{label}: {problem}" for problem in self._problems_of(record)]
        return found

    def grouped_problems(self) -> list[str]:
        """Return `problems` for a reader: one entry for a problem that several seeds share."""
        seeds_of: dict[str, list[str]] = {}
        for seed, record in enumerate(self.virtual, 1):
            for problem in dict.fromkeys(self._problems_of(record)):
                seeds_of.setdefault(problem, []).append(str(seed))
        found = [f"processes: {problem}" for problem in self._problems_of(self.real)]
        for problem, seeds in seeds_of.items():
            noun = "seed" if len(seeds) == 1 else "seeds"
            found.append(f"simulator, {noun} {', '.join(seeds)}: {problem}")
        return found

    def _problems_of(self, record: Record) -> list[str]:
        unmet = [case.message for case in cases_of(self.plan, record) if case.failed]
        return [*record.problems, *unmet]

    def reasons(self) -> list[str]:
        """Describe the measured overheads that affect only the real figures."""
        cores, load = os.cpu_count() or 1, os.getloadavg()[0]
        found = []
        if (api := api_delay(self.real)) is not None:
            found.append(
                "The HTTP API: the node that fires an event shows it itself after "
                f"{1000 * api:.1f} ms, which is in every real time of an event."
            )
        waiting = (
            f"Processes that wait for a core: {self.plan.nodes} agents and the observer share {cores} "
            f"cores with other processes, at a final load of {load:.1f}."
        )
        if way := self.real.facts.get(ONE_WAY):
            waiting += (
                f" Probes, one at a time, found {1000 * way:.2f} ms from one process to another, "
                "which the simulator was given; news wakes all of them at once and takes longer."
            )
        found.append(waiting)
        if self.plan.datacenters:
            found.append(
                "The agents' CPU time: with datacenters the simulated nodes are whole agents, which "
                "compute in no time. Their runs check no invariant of the protocol."
            )
        elif any(step.do in {"restart", "join"} for step in self.plan.steps):
            found.append(
                "The start of a process: views are right again when it has started and joined; a "
                "simulated node starts in no time."
            )
        return found

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        return {
            "plan": self.plan.to_dict(),
            "figures": _as_dicts(self.rows()),
            "judged": _as_dicts(self.judged()),
            "tolerance": TOLERANCE,
            "far": self.far(),
            "single_sample": self.single_sample(),
            "problems": self.problems,
            "reasons": self.reasons(),
            "processes": record_json(self.real),
            "simulator_false_alarms": [asdict(one) for one in accused(self.virtual)],
            "seeds": len(self.virtual),
        }


def _rows(real: Mapping[str, float | None], virtual: Mapping[str, float | None]) -> list[Row]:
    return [
        (name, own, virtual[name], _difference(own, virtual[name]) if name in COMPARED else None)
        for name, own in real.items()
    ]


def _as_dicts(rows: Iterable[Row]) -> list[dict[str, Any]]:
    return [
        {"figure": name, "processes": real, "simulator": virtual, "difference": difference}
        for name, real, virtual, difference in rows
    ]


def _samples(records: Sequence[Record]) -> dict[str, list[list[float]]]:
    """Return the judged delays of each sample, by the kinds of `COMPARED`."""
    events = [some for one in records for some in _lasting(one, event_reaches(one).values())]
    kills = [some for one in records for some in _lasting(one, kill_reaches(one).values())]
    wans = [one.wan() for one in records if isinstance(one, DatacentersRecord)]
    of_servers = [some for one in wans for some in _lasting(one, kill_reaches(one).values())]
    return {"event": events, "kill": kills, "server kill": of_servers}


def _judged_figures(records: Sequence[Record]) -> dict[str, float | None]:
    found = _samples(records)
    events, kills = found["event"], found["kill"]
    samples = {
        "event at a node, s": [time for times in events for time in times],
        "event at all, s": [max(times) for times in events],
        "kill noticed first, s": [min(times) for times in kills],
        "kill noticed by a node, s": [time for times in kills for time in times],
        "kill noticed by all, s": [max(times) for times in kills],
        _IN_THE_WAN: [max(times) for times in found["server kill"]],
    }
    return {name: median(samples[name]) if samples[name] else None for name in COMPARED}


def _lasting(record: Record, reaches: Iterable[Reach]) -> Iterator[list[float]]:
    """Yield the delays of each event or kill at the other nodes that ran to the end, if any."""
    for reach in reaches:
        others = reach.delays.keys() - {reach.origin}
        if times := [reach.delays[name] for name in others if record.ran_on(name, reach.at)]:
            yield times


def _difference(real: float | None, virtual: float | None) -> float | None:
    return None if not real or virtual is None else (virtual - real) / real
