"""What a scenario is, and how its cases are run on all cores.

    Scenario --its cases, once per seed--> Run, Run, ... --read--> Findings: plots, a table, goals

A scenario declares; a `Run` is what was measured in one case with one seed; `Findings` are what its
report shows. Everything measured is a number by name, so a report can be made again from its JSON.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum
from itertools import product
from statistics import fmean
from time import perf_counter
from typing import TYPE_CHECKING, Any, TypeAlias

from simulations.local.workers import in_processes
from simulations.world.world import NotReachedError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

__all__ = [
    "Case", "Curve", "Dots", "Findings", "Goal", "Lane", "Lanes", "Lines", "Measured", "Plan", "Plot", "Run",
    "Scenario", "Size", "Table", "Timed", "grid", "mean", "perform", "select",
]  # fmt: skip

Case: TypeAlias = "dict[str, Any]"
"""What is varied: JSON values by parameter."""
Measured: TypeAlias = "dict[str, float]"


class Size(Enum):
    """How much is run."""

    TINY = "tiny"
    """Seconds: shows that it works, and little else."""
    QUICK = "quick"
    """Minutes, for all scenarios together."""
    FULL = "full"
    """Hours: the sizes of the papers."""


@dataclass(frozen=True)
class Plan:
    """The cases of one size, each run with so many seeds."""

    cases: Sequence[Case]
    seeds: int = 1


@dataclass(frozen=True)
class Run:
    """What one case with one seed gave; `error` says why it gave nothing."""

    case: Case
    seed: int
    measured: Measured
    wall_seconds: float = 0.0
    error: str = ""


@dataclass(frozen=True)
class Curve:
    """Points of one line; theory is drawn dashed and without marks, and so many points need none.

    A value that holds until the next point, such as a count over time, is drawn in `steps`.
    """

    label: str
    points: Sequence[tuple[float, float]]
    theory: bool = False
    marks: bool = True
    steps: bool = False


@dataclass(frozen=True)
class Timed:
    """A step of a plan, in a plot over time: a line at `at`, and a span where it lasts `until` later."""

    at: float
    until: float
    what: str
    """The action."""
    whom: str = ""


@dataclass(frozen=True)
class Lines:
    """A plot of curves.

    Attributes:
        name: becomes part of its file's name.
        title: says what is shown to somebody who sees nothing but the plot.
        x: what the axis shows, with its unit.
        y: the same.
        curves: what is drawn.
        log_x: the axis is logarithmic.
        log_y: the same.
        note: below the title, how many runs, nodes or events the plot is made of.
        plan: the steps of a plan that was carried out meanwhile, where `x` is its time.
    """

    name: str
    title: str
    x: str
    y: str
    curves: Sequence[Curve]
    log_x: bool = False
    log_y: bool = False
    note: str = ""
    plan: Sequence[Timed] = ()


@dataclass(frozen=True)
class Dots:
    """A plot with a row for each group and in it a dot for each series, on a logarithmic axis.

    A bar would need a beginning, which such an axis does not have. Zeros stand at its left end.
    """

    name: str
    title: str
    x: str
    groups: Sequence[str]
    series: Mapping[str, Sequence[float]]
    note: str = ""


@dataclass(frozen=True)
class Lane:
    """One member over time: from when to when it was in which state, and when its process did not run."""

    name: str
    states: Sequence[tuple[float, float, str]]
    stopped: Sequence[tuple[float, float]] = ()


@dataclass(frozen=True)
class Lanes:
    """A plot over time with a lane for each member; `states` has the legend of each state that occurs."""

    name: str
    title: str
    x: str
    lanes: Sequence[Lane]
    states: Mapping[str, str]
    stopped: str
    """The legend of the times at which a process did not run."""
    note: str = ""
    plan: Sequence[Timed] = ()


Plot: TypeAlias = Lines | Dots | Lanes


@dataclass(frozen=True)
class Table:
    """Rows of numbers and words under their headings, which carry the units."""

    head: Sequence[str]
    rows: Sequence[Sequence[str | float]]


@dataclass(frozen=True)
class Goal:
    """Something that has to come out, and what came out."""

    text: str
    measured: str
    met: bool


@dataclass(frozen=True)
class Findings:
    """What a report shows of a scenario."""

    table: Table
    plots: Sequence[Plot]
    goals: Sequence[Goal]
    conclusions: Sequence[str] = ()
    """Sentences made of the figures of these runs, each with what it compares them to."""


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """An experiment.

    Attributes:
        name: on the command line.
        title: of its part of the report.
        question: what it answers.
        setup: what is fixed, in a sentence or two.
        explanation: how it works and what theory assumes. What came out is for `Findings` to say, as runs
            differ in size.
        sizes: what is run.
        run: one case with one seed, in a process of its own; so it has to be a module's function.
        read: makes findings of the runs that gave something.
    """

    name: str
    title: str
    question: str
    setup: str
    explanation: str
    sizes: Mapping[Size, Plan]
    run: Callable[[Case, int], Measured] = field(repr=False)
    read: Callable[[Sequence[Run]], Findings] = field(repr=False)


def grid(**values: Iterable[Any]) -> list[Case]:
    """Every combination of these parameters' values."""
    return [
        dict(zip(values, combination, strict=True)) for combination in product(*values.values())
    ]


def select(runs: Iterable[Run], **case: Any) -> list[Run]:
    """The runs whose cases have these values."""
    return [run for run in runs if all(run.case.get(key) == value for key, value in case.items())]


def mean(runs: Iterable[Run], name: str) -> float:
    """The mean of what was measured under a name, over the runs that have it; NaN for none."""
    found = [run.measured[name] for run in runs if name in run.measured]
    return fmean(found) if found else float("nan")


def perform(
    scenarios: Sequence[Scenario],
    size: Size,
    *,
    seed: int = 1,
    jobs: int = 1,
    tick: Callable[[], object] = lambda: None,
) -> Iterator[tuple[Scenario, Run]]:
    """Run scenarios; gives each run as it ends, in any order.

    Args:
        scenarios: which ones.
        size: of all of them.
        seed: the first seed.
        jobs: processes; one runs everything here.
        tick: see `in_processes`.
    """
    tasks = [
        (scenario, case, seed + number)
        for scenario in scenarios
        for case in scenario.sizes[size].cases
        for number in range(scenario.sizes[size].seeds)
    ]
    for (scenario, _, _), run in in_processes(attempt, tasks, jobs, tick=tick):
        yield scenario, run


def attempt(task: tuple[Scenario, Case, int]) -> Run:
    """One run; a condition that never came true is its result, not the end of everything."""
    scenario, case, seed = task
    started = perf_counter()
    try:
        measured, error = scenario.run(case, seed), ""
    except NotReachedError as failure:
        measured, error = {}, str(failure)
    return Run(case, seed, measured, perf_counter() - started, error)
