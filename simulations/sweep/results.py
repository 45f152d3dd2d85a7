"""The runs that have ended, by combination, and the reasons to doubt their figures."""

from collections import defaultdict
from dataclasses import replace
from functools import cached_property
lazy from collections.abc import Callable, Iterator, Mapping

from simulations.cluster.results.samples import KILL_IN_DATACENTER, Figure, Kind
from simulations.reports.units import duration
from simulations.sweep.summary import summarise, summarise_share
from simulations.sweep.task import FAILED, PASSED, UNMEASURED, Task
lazy from simulations.sweep.grid import Grid
lazy from simulations.sweep.summary import Summary
lazy from simulations.sweep.task import Combination, Outcome

__all__ = ["API_DELAY", "BUSY", "EVENT", "SHARE", "Cell", "Results", "counted"]

BUSY, API_DELAY, EVENT = "busy", "api_delay_s", "event_all_s"
SHARE = Figure("passed", "Share of the runs that passed all checks of the plan", Kind.COUNT, "%")
"""A figure of a combination, which no single run has. Unmeasured runs do not count."""
MAX_API_SHARE = 0.2
"""Beyond this part of an event's time, that time says more about the machine than about gossip."""
MAX_WARNINGS = 3
"""How many different warnings of single runs are quoted. ``runs.csv`` has all."""


class Cell:
    """The runs of one combination, by seed."""

    def __init__(
        self, combination: Combination, outcomes: dict[int, Outcome], figures: Mapping[str, Figure]
    ) -> None:
        self.combination = combination
        self.outcomes = outcomes
        self._figures = figures

    def count(self, status: str) -> int:
        """Return how many runs ended like this."""
        return sum(outcome.status == status for outcome in self.outcomes.values())

    def values(self, column: str) -> list[float]:
        """Return a column of the runs to which it applies."""
        found = (outcome.figures.get(column) for outcome in self.outcomes.values())
        return [value for value in found if value is not None]

    def median_sizes(self, name: str) -> set[int]:
        """Return of how many kills, events or partitions a figure is the median, in the runs with it."""
        return {
            outcome.median_sizes.get(name, 1)
            for outcome in self.outcomes.values()
            if outcome.figures.get(name) is not None
        }

    @cached_property
    def summaries(self) -> dict[str, Summary]:
        """By name, for the figures that some run has, and then for `SHARE`."""
        summaries = {}
        for name, figure in self._figures.items():
            if name != BUSY and (values := self.values(name)):
                figures = (outcome.figures for outcome in self.outcomes.values())
                busy = sum(bool(one[BUSY]) for one in figures if one.get(name) is not None)
                summaries[name] = summarise(values, self.values(figure.at_least or name), busy)
        if runs := len(self.outcomes) - self.count(UNMEASURED):
            busy = int(sum(self.values(BUSY)))
            summaries[SHARE.name] = summarise_share(self.count(PASSED), runs, busy)
        return summaries

    @property
    def has_slow_api(self) -> bool:
        """Whether the time of an event is largely that of an agent's HTTP API and its observer."""
        delay, event = self.summaries.get(API_DELAY), self.summaries.get(EVENT)
        return bool(delay and event and delay.median > MAX_API_SHARE * event.median)


class Results:
    """A grid with the runs that have ended so far. `outcome_of` returns None for the others.

    `logs` has the folder of each run whose logs are kept, by the run's digest.
    """

    def __init__(
        self,
        grid: Grid,
        outcome_of: Callable[[Task], Outcome | None],
        logs: Mapping[str, str] = frozendict(),
    ) -> None:
        self.grid = grid
        self.logs = logs
        self.cells = [
            Cell(
                one,
                {seed: ended for seed in grid.seeds if (ended := outcome_of(Task(one, seed)))},
                grid.figures,
            )
            for one in grid.combinations
        ]
        self.missing = grid.size - sum(len(cell.outcomes) for cell in self.cells)
        self.unmeasured = sum(cell.count(UNMEASURED) for cell in self.cells)

    def runs(self) -> Iterator[tuple[Task, Outcome]]:
        """Yield the runs by combination, and then by seed."""
        for cell in self.cells:
            for seed, outcome in cell.outcomes.items():
                yield Task(cell.combination, seed), outcome

    def figures(self) -> list[Figure]:
        """Return the figures that apply to some run."""
        names = {name for cell in self.cells for name in cell.summaries}
        figures = dict(self.grid.figures)
        if self.grid.source.plan.datacenters:
            figures["kill_all_s"] = replace(figures["kill_all_s"], title=KILL_IN_DATACENTER)
        return [figure for name, figure in figures.items() if name in names]

    def shown_figures(self) -> list[Figure]:
        """Return the figures that deserve a table and a plot. The CSV files have all."""
        return [
            figure
            for figure in self.figures()
            if figure.name not in self.grid.meaningless and not self.is_always_zero(figure)
        ]

    def has(self, figure: Figure) -> bool:
        """Whether some combination has this figure."""
        return any(figure.name in cell.summaries for cell in self.cells)

    def failures(self) -> list[tuple[Task, Outcome]]:
        """Return the runs that did not pass, in the order in which to show a few of them.

        Runs with logs come first. Then each combination gets a turn before any gets a second.
        """
        ranked = []
        for cell in self.cells:
            seeds = [seed for seed, outcome in cell.outcomes.items() if outcome.status != PASSED]
            for turn, seed in enumerate(seeds):
                task = Task(cell.combination, seed)
                ranked.append(((task.digest not in self.logs, turn), task, cell.outcomes[seed]))
        return [(task, outcome) for _, task, outcome in sorted(ranked, key=lambda one: one[0])]

    def is_always_zero(self, figure: Figure) -> bool:
        """Whether this is a count of something that happened in no run."""
        happened = any(any(cell.values(figure.name)) for cell in self.cells)
        return figure.kind is Kind.COUNT and not happened

    def warnings(self) -> Iterator[str]:
        """Yield a sentence or two for each reason to doubt the figures."""
        runs = list(self.runs())
        if busy := sum(bool(outcome.figures.get(BUSY)) for _, outcome in runs):
            yield (
                f"The machine was busy during {counted(busy, 'real run')}, so times may be too long. "
                "Use fewer --jobs or nodes, or stop other work, and sweep into another folder."
            )
        if slow := [cell for cell in self.cells if cell.has_slow_api]:
            delay, event = (slow[0].summaries[name].median for name in (API_DELAY, EVENT))
            yield (
                f"On real agents, {EVENT} measures the machine as well as the gossip. With "
                f"{slow[0].combination}, it is {duration(event)}, and an agent took {duration(delay)} "
                "to show its own event. Add a delay step to the plan, and use one job."
            )
        yield from _warnings_of_runs(runs)

    def failed_text(self) -> str:
        """Say how many runs failed a check, and why the first did. Empty if none did."""
        runs = list(self.runs())
        failed = [(task, outcome) for task, outcome in runs if outcome.status == FAILED]
        if not failed:
            return ""
        task, outcome = failed[0]
        return (
            f"{len(failed)} of {counted(len(runs), 'run')} failed a check of the plan. Their "
            f"figures are included. The first was {task}: {outcome.problem}"
        )

    def unmeasured_text(self) -> str:
        """Say how many runs have no figures, and why the first has none. Empty if all have."""
        for task, outcome in self.runs():
            if outcome.status == UNMEASURED:
                return (
                    f"{self.unmeasured} of {counted(self.grid.size, 'run')} could not be measured, "
                    f"and the summary lacks them. The first was {task}: {outcome.problem}"
                )
        return ""


def _warnings_of_runs(runs: list[tuple[Task, Outcome]]) -> Iterator[str]:
    tasks = defaultdict[str, list[Task]](list)
    for task, outcome in runs:
        for warning in outcome.warnings:
            tasks[warning].append(task)
    for warning, (first, *others) in list(tasks.items())[:MAX_WARNINGS]:
        more = f", and in {counted(len(others), 'other run')}" if others else ""
        yield f"With {first}{more}: {warning}"
    if len(tasks) > MAX_WARNINGS:
        yield f"runs.csv has {counted(len(tasks) - MAX_WARNINGS, 'further warning')}."


def counted(count: int, noun: str) -> str:
    """Return a count with its noun, such as ``1 run`` or ``2 runs``."""
    return f"1 {noun}" if count == 1 else f"{count:,} {noun}s"
