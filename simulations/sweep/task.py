"""What one run needs, and what comes of it. Both are plain data, so any machine can do the run."""

import hashlib
import json
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from simulations.plans.plan import Plan
from simulations.sweep.build import build
from simulations.sweep.values import where_of

__all__ = [
    "DRIVERS", "FAILED", "PASSED", "PROCESSES", "UNMEASURED", "VIRTUAL", "WHERE",
    "Combination", "Outcome", "Task",
]  # fmt: skip

VIRTUAL, PROCESSES = "virtual", "processes"
DRIVERS = {VIRTUAL: "virtual time", PROCESSES: "real agents"}
"""The values of ``--on``, and their names in reports."""
WHERE = {VIRTUAL: "in virtual time", PROCESSES: "on real agents"}
PASSED, FAILED, UNMEASURED = "passed", "failed", "unmeasured"


@dataclass(frozen=True)
class Combination:
    """One value for each varied key, on one driver."""

    on: str
    values: dict[str, Any]
    table: dict[str, Any]
    """The plan with these values."""
    folder: str
    """The folder of the plan's file."""

    def plan(self) -> Plan:
        """Read the plan. Raises PlanError."""
        return Plan.parse(self.table, Path(self.folder))

    def __str__(self) -> str:
        return where_of({**self.values, "on": self.on})

    @cached_property
    def digest(self) -> str:
        """Changes with the plan, the values or our code. `Journal` watches the user's programs."""
        plan = self.plan()
        folder = self.folder if plan.uses_folder else ""
        parts = [build(), self.on, self.values, self.table, folder]
        if plan.agent_config:
            parts.append(hashlib.sha256(plan.agent_config.read_bytes()).hexdigest())
        return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()[:24]


@dataclass(frozen=True)
class Task:
    """One run."""

    combination: Combination
    seed: int

    def __str__(self) -> str:
        return f"{self.combination}, seed {self.seed}"

    @property
    def digest(self) -> str:
        """Names this run among all that a folder has seen."""
        return f"{self.combination.digest}-{self.seed}"


@dataclass(frozen=True)
class Outcome:
    """How a run ended. A run that failed a check of its plan has figures like any other."""

    status: str
    """`PASSED`, `FAILED` or `UNMEASURED`."""
    figures: dict[str, float | None] = field(default_factory=dict)
    problem: str = ""
    """The first check that failed, or why there are no figures."""
    warnings: list[str] = field(default_factory=list)
    host: str = ""
    """The machine of a real run. A virtual run is the same on every machine."""
    median_sizes: dict[str, int] = field(default_factory=dict)
    """For each figure that is a median of several kills, events or partitions: their number."""
    outputs: list[str] = field(default_factory=list)
    """The files of the plan's folder that changed during the run, relative to that folder."""
    logs: dict[str, str] = field(default_factory=dict)
    """The text of each log by its name, if a run on real agents did not pass."""
