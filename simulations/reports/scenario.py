"""Scenario definitions and their parallel runner.

    Scenario --its cases, once per seed--> Run, Run, ... --read--> Findings: plots, a table, goals

A `Run` holds the measurements of one case and seed. `Findings` are the contents of the report.
Measurements are named numbers, so a report can be rebuilt from its JSON.
"""

from dataclasses import dataclass, field
from enum import Enum
from itertools import product
from statistics import fmean
from time import perf_counter
from typing import Any
lazy from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from simulations.local.workers import in_processes
from simulations.world.world import NotReachedError

__all__ = [
    "Case", "Curve", "Dots", "Findings", "Goal", "Lane", "Lanes", "Lines", "Measured", "Plan",
    "Plot", "Run", "Scenario", "Size", "Table", "Timed", "grid", "mean", "perform", "select",
]  # fmt: skip

type Case = dict[str, Any]
"""The parameters of one case, as JSON values."""
type Measured = dict[str, float]


class Size(Enum):
    """How much is run."""

    TINY = "tiny"
    """A smoke test that takes seconds."""
    QUICK = "quick"
    """Minutes, for all scenarios together."""
    FULL = "full"
    """Hours: the sizes of the papers."""


@dataclass(frozen=True)
class Plan:
    """The cases of one size, and the number of seeds per case."""

    cases: Sequence[Case]
    seeds: int = 1


@dataclass(frozen=True)
class Run:
    """The measurements of one case and seed, or the `error` that stopped the run."""

    case: Case
    seed: int
    measured: Measured
    wall_seconds: float = 0.0
    error: str = ""


@dataclass(frozen=True)
class Curve:
    """One line of a plot. Theory is drawn dashed and without marks.

    Turn off `marks` for dense curves. Set `steps` if each value holds until the next point.
    """

    label: str
    points: Sequence[tuple[float, float]]
    theory: bool = False
    marks: bool = True
    steps: bool = False


@dataclass(frozen=True)
class Timed:
    """A plan step in a timeline plot: a line at `at`, with a span up to `until`."""

    at: float
    until: float
    what: str
    """The action."""
    whom: str = ""


@dataclass(frozen=True)
class Lines:
    """A plot of curves.

    Attributes:
        name: part of the file name.
        title: should make sense without the surrounding report.
        x, y: the axis labels, with units.
        note: the subtitle, which gives the sample size.
        plan: steps to mark, if the x axis is the plan's time.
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

    Bars would need a baseline, which a log axis lacks. Zeros are drawn at the left edge.
    """

    name: str
    title: str
    x: str
    groups: Sequence[str]
    series: Mapping[str, Sequence[float]]
    note: str = ""


@dataclass(frozen=True)
class Lane:
    """One member's state intervals, and the intervals in which it was not running."""

    name: str
    states: Sequence[tuple[float, float, str]]
    stopped: Sequence[tuple[float, float]] = ()
    marks: Sequence[tuple[float, str]] = ()
    """Moments, each with a state that has a mark."""
    thin: bool = False
    """The lane is not a member's."""
    ticks: Mapping[str, Sequence[float]] = field(default_factory=dict)
    """The moments of many small operations, by their state."""


@dataclass(frozen=True)
class Lanes:
    """A timeline with one lane per member. `states` maps each state to its legend text."""

    name: str
    title: str
    x: str
    lanes: Sequence[Lane]
    states: Mapping[str, str]
    stopped: str
    """The legend of the times at which a process did not run."""
    note: str = ""
    plan: Sequence[Timed] = ()


type Plot = Lines | Dots | Lanes


@dataclass(frozen=True)
class Table:
    """Rows of numbers and words under their headings, which carry the units."""

    head: Sequence[str]
    rows: Sequence[Sequence[str | float]]


@dataclass(frozen=True)
class Goal:
    """An expected result, the measured result, and whether the goal was met."""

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
    """Sentences that compare the measured figures with their baselines."""


@dataclass(frozen=True, kw_only=True)
class Scenario:
    """An experiment.

    Attributes:
        name: the name on the command line.
        title: the heading in the report.
        question: the question that the experiment answers.
        setup: the fixed conditions, in a sentence or two.
        explanation: the mechanism and theory. Results vary by size and belong in `Findings`.
        sizes: the cases for each size.
        run: measures one case and seed. It runs in a worker, so it must be picklable.
        read: derives findings from the successful runs.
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
    """Average a measurement over the runs that have it. Return NaN if none does."""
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
    """Run scenarios and yield each run as it finishes.

    Seeds count up from `seed`. See `in_processes` for `jobs` and `tick`.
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
    """Run one case. Record a `NotReachedError` in the result instead of raising it."""
    scenario, case, seed = task
    started = perf_counter()
    try:
        measured, error = scenario.run(case, seed), ""
    except NotReachedError as failure:
        measured, error = {}, str(failure)
    return Run(case, seed, measured, perf_counter() - started, error)
