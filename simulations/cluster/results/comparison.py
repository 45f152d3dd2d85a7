"""The figures of one plan on real processes beside those in the simulator."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.record import ONE_WAY, figures

if TYPE_CHECKING:
    from collections.abc import Sequence

    from simulations.cluster.results.record import Record
    from simulations.plans.plan import Plan

__all__ = ["COMPARED", "TOLERANCE", "WITHIN", "Comparison"]

TOLERANCE = 0.15
"""The largest accepted difference, as a fraction of the real figure."""
WITHIN = f"{100 * TOLERANCE:g} %"
COMPARED: Final = (
    "event at a node, s", "event at all, s", "kill noticed first, s", "kill noticed by a node, s",
    "kill noticed by all, s",
)  # fmt: skip
"""The figures that must be within the tolerance. The rest are only reported."""


@dataclass(frozen=True)
class Comparison:
    """One run of a plan on processes and several in virtual time.

    The virtual runs use seeds 1, 2, ... and the latency measured in the real run.
    """

    plan: Plan
    real: Record
    virtual: Sequence[Record]

    def rows(self) -> list[tuple[str, float | None, float | None, float | None]]:
        """Return each figure's name, real value, simulated value and relative difference."""
        real, virtual = figures([self.real]), figures(self.virtual)
        return [
            (
                name,
                found,
                virtual[name],
                _difference(found, virtual[name]) if name in COMPARED else None,
            )
            for name, found in real.items()
        ]

    def far(self) -> list[str]:
        """The compared figures that differ by more than `TOLERANCE`, or that only one side has."""
        return [
            name
            for name, real, virtual, difference in self.rows()
            if name in COMPARED
            and (real != virtual if difference is None else abs(difference) > TOLERANCE)
        ]

    @property
    def problems(self) -> list[str]:
        """The problems and unmet expectations of all runs, each labelled with its run."""
        runs = {f"simulator, seed {seed}": one for seed, one in enumerate(self.virtual, 1)}
        found = []
        for label, record in {"processes": self.real, **runs}.items():
            unmet = [case.message for case in cases_of(self.plan, record) if case.failed]
            found += [f"{label}: {problem}" for problem in (*record.problems, *unmet)]
        return found

    def reasons(self) -> list[str]:
        """Describe the measured overheads that affect only the real figures."""
        cores, load = os.cpu_count() or 1, os.getloadavg()[0]
        api, way = 1000 * self.real.overhead(), 1000 * self.real.facts.get(ONE_WAY, 0.0)
        found = []
        if self.real.events:
            found.append(
                f"The HTTP API: the node that fires an event shows it itself after {api:.1f} ms, which is "
                "in every real time of an event."
            )
        found.append(
            f"Processes that wait for a core: {self.plan.nodes} agents and the observer share {cores} "
            f"cores with other processes, at a final load of {load:.1f}. Probes, one at a time, "
            f"found {way:.2f} ms from one process to another, which the simulator was given; news wakes "
            "all of them at once and takes longer."
        )
        if any(step.do in {"restart", "join"} for step in self.plan.steps):
            found.append(
                "The start of a process: views are right again when it has started and joined; a "
                "simulated node starts in no time."
            )
        return found

    def to_dict(self) -> dict[str, Any]:
        """Return a JSON-serialisable dict."""
        return {
            "plan": self.plan.to_dict(),
            "figures": [
                {"figure": name, "processes": real, "simulator": virtual, "difference": difference}
                for name, real, virtual, difference in self.rows()
            ],
            "tolerance": TOLERANCE,
            "far": self.far(),
            "problems": self.problems,
            "reasons": self.reasons(),
            "processes": self.real.to_dict(),
            "seeds": len(self.virtual),
        }


def _difference(real: float | None, virtual: float | None) -> float | None:
    return None if not real or virtual is None else (virtual - real) / real
