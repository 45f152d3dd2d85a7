"""Markdown and JSON reports of scenarios."""

import json
from dataclasses import dataclass, replace
from typing import Any
lazy from collections.abc import Iterable, Iterator, Sequence

from simulations.reports import plots
from simulations.reports.document import Document
from simulations.reports.scenario import Findings, Goal, Lanes, Lines, Run, Scenario, Size, Table
from simulations.reports.tables import markdown_table
from simulations.reports.units import number, unit_of
lazy from simulations.reports.scenario import Plot

__all__ = ["Part", "as_json", "document", "lines_of"]


@dataclass(frozen=True)
class Part:
    """The results of one scenario."""

    scenario: Scenario
    runs: Sequence[Run]
    findings: Findings | None
    """None if every run failed."""

    @classmethod
    def of(cls, scenario: Scenario, runs: Iterable[Run]) -> Part:
        """Sort the runs and derive findings from the successful ones."""
        order = sorted(runs, key=lambda run: (json.dumps(run.case, sort_keys=True), run.seed))
        good = [run for run in order if not run.error]
        return cls(scenario, order, scenario.read(good) if good else None)

    @property
    def goals(self) -> list[Goal]:
        """The scenario's goals, plus the goal that every run finishes."""
        ended = sum(not run.error for run in self.runs)
        every = Goal(
            "every run comes to its end", f"{ended} of {len(self.runs)}", ended == len(self.runs)
        )
        return [*(self.findings.goals if self.findings else ()), every]

    @property
    def met(self) -> bool:
        """Whether all goals were met."""
        return all(goal.met for goal in self.goals)

    def files(self) -> list[tuple[str, Plot]]:
        """The plots with their files' names."""
        found = self.findings.plots if self.findings else ()
        ended = sum(not run.error for run in self.runs)
        count = f"n = {ended} run{'s' * (ended > 1)} in all"
        return [
            (f"{self.scenario.name}-{plot.name}.png", replace(plot, note=plot.note or count))
            for plot in found
        ]


def fitted(table: Table) -> Table:
    """Convert each column of seconds to its most readable unit."""
    head, columns = list(table.head), [list(column) for column in zip(*table.rows, strict=True)]
    for at, column in enumerate(columns):
        times = [cell for cell in column if not isinstance(cell, str)]
        if head[at].endswith(", s") and len(times) == len(column):
            unit, factor = unit_of(times)
            head[at] = f"{head[at].removesuffix('s')}{unit}"
            columns[at] = [factor * time for time in times]
    return Table(tuple(head), list(zip(*columns, strict=True)))


def _verdict(goal: Goal) -> str:
    return "met" if goal.met else "**missed**"


def lines_of(parts: Sequence[Part], size: Size, seed: int, *, with_plots: bool) -> Iterator[str]:
    """Yield the report's lines of Markdown."""
    names = " ".join(part.scenario.name for part in parts)
    yield "# Simulated experiments"
    yield ""
    yield (
        "Nodes are the production core; clock, network and faults are simulated, so a seed gives "
        "the same numbers on every machine. Dashed lines are theory, all others were measured."
    )
    yield ""
    yield f"Again: `gossip simulate scenario {names} --{size.value} --seed {seed}`"
    yield ""
    yield from markdown_table(
        ("experiment", "goal", "measured", ""),
        [
            (part.scenario.title, goal.text, goal.measured, _verdict(goal))
            for part in parts
            for goal in part.goals
        ],
    )
    for part in parts:
        yield from _section(part, with_plots=with_plots)


def _section(part: Part, *, with_plots: bool) -> Iterator[str]:
    scenario = part.scenario
    yield ""
    yield f"## {scenario.title}"
    yield ""
    yield f"**{scenario.question}**"
    yield ""
    yield scenario.setup
    yield "One run." if len(part.runs) == 1 else f"{len(part.runs)} runs."
    yield ""
    if with_plots:
        for file, plot in part.files():
            yield f"![{plot.title}]({file})"
            yield ""
    if part.findings is not None:
        table = fitted(part.findings.table)
        yield from markdown_table(table.head, [list(map(number, row)) for row in table.rows])
        yield ""
    for conclusion in part.findings.conclusions if part.findings else ():
        yield f"* {conclusion}"
    if part.findings and part.findings.conclusions:
        yield ""
    yield "Goals:"
    yield ""
    for goal in part.goals:
        yield f"* {goal.text}: {goal.measured}, {_verdict(goal)}"
    for run in part.runs:
        if run.error:
            yield f"* did not end: {run.case}, seed {run.seed}: {run.error}"
    yield ""
    yield f"**Background.** {scenario.explanation}"


def as_json(parts: Sequence[Part], size: Size, seed: int) -> dict[str, Any]:
    """Return the data of the JSON report."""
    return {
        "size": size.value,
        "seed": seed,
        "met": all(part.met for part in parts),
        "scenarios": [
            {
                "name": part.scenario.name,
                "title": part.scenario.title,
                "question": part.scenario.question,
                "goals": [vars(goal) for goal in part.goals],
                "table": None if part.findings is None else vars(part.findings.table),
                "plots": [_plot(file, plot) for file, plot in part.files()],
                "runs": [vars(run) for run in part.runs],
            }
            for part in parts
        ],
    }


def _plot(file: str, plot: Plot) -> dict[str, Any]:
    data = dict(vars(plot))
    if isinstance(plot, Lines):
        data["curves"] = [vars(curve) for curve in plot.curves]
    if isinstance(plot, Lanes):
        data["lanes"] = [vars(lane) for lane in plot.lanes]
    if "plan" in data:
        data["plan"] = [vars(step) for step in data["plan"]]
    return {"file": file, **data}


def document(parts: Sequence[Part], size: Size, seed: int) -> Document:
    """The report of some scenarios."""
    return Document(
        list(lines_of(parts, size, seed, with_plots=plots.available())),
        [file for part in parts for file in part.files()],
        as_json(parts, size, seed),
    )
