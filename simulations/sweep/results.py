"""The runs that have ended, by combination, and the reasons to doubt their figures."""

from collections import defaultdict
from dataclasses import replace
from functools import cached_property
lazy from collections.abc import Callable, Iterator, Mapping

from simulations.cluster.results.samples import KILL_IN_DATACENTER, Kind
from simulations.reports.units import duration
from simulations.sweep.summary import summarise
from simulations.sweep.task import FAILED, UNMEASURED, Task
lazy from simulations.cluster.results.samples import Figure
lazy from simulations.sweep.grid import Grid
lazy from simulations.sweep.summary import Summary
lazy from simulations.sweep.task import Combination, Outcome

__all__ = ["API_DELAY", "BUSY", "EVENT", "Cell", "Results", "counted"]

BUSY, API_DELAY, EVENT = "busy", "api_delay_s", "event_all_s"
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
        """By name, for the figures that some run has."""
        summaries = {}
        for name, figure in self._figures.items():
            if name != BUSY and (values := self.values(name)):
                figures = (outcome.figures for outcome in self.outcomes.values())
                busy = sum(bool(one[BUSY]) for one in figures if one.get(name) is not None)
                summaries[name] = summarise(values, self.values(figure.at_least or name), busy)
        return summaries

    @property
    def has_slow_api(self) -> bool:
        """Whether the time of an event is largely that of an agent's HTTP API and its observer."""
        delay, event = self.summaries.get(API_DELAY), self.summaries.get(EVENT)
        return bool(delay and event and delay.median > MAX_API_SHARE * event.median)


class Results:
    """A grid with the runs that have ended so far. `outcome_of` returns None for the others."""

    def __init__(self, grid: Grid, outcome_of: Callable[[Task], Outcome | None]) -> None:
        self.grid = grid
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

    def is_always_zero(self, figure: Figure) -> bool:
        """Whether this is a count of something that happened in no run."""
        happened = any(any(cell.values(figure.name)) for cell in self.cells)
        return figure.kind is Kind.COUNT and not happened

    def warnings(self) -> Iterator[str]:
        """Yield a sentence or two for each reason to doubt the figures."""
        runs = list(self.runs())
        if failed := [(task, outcome) for task, outcome in runs if outcome.status == FAILED]:
            task, outcome = failed[0]
            yield (
                f"{len(failed)} of {counted(len(runs), 'run')} failed a check of the plan. Their "
                f"figures are included. The first was {task}: {outcome.problem}"
            )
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
