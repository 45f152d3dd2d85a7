"""How a summary is shown, in tables and plots alike: which statistic, and in which unit."""

from math import inf
lazy from collections.abc import Sequence

from simulations.cluster.results.samples import Kind
from simulations.reports.units import number, unit_of
from simulations.sweep.results import SHARE
lazy from simulations.cluster.results.samples import Figure
lazy from simulations.sweep.results import Cell, Results
lazy from simulations.sweep.summary import Summary

__all__ = ["Reading"]


class Reading:
    """One figure of a sweep. A count is shown by its mean, because its median is often 0."""

    def __init__(self, figure: Figure, results: Results) -> None:
        self.figure = figure
        self.cells = [cell for cell in results.cells if figure.name in cell.summaries]
        """The combinations to which the figure applies."""
        self.statistic = "mean" if figure.kind is Kind.COUNT else "median"
        self.unit, self.factor = figure.unit, 1.0
        if figure.kind is Kind.TIME:
            medians = [cell.summaries[figure.name].median_at_least for cell in self.cells]
            reached = [median for median in medians if median < inf]
            self.unit, self.factor = unit_of([max(reached, default=None)])
        elif figure is SHARE:
            self.statistic = "share"
            self.factor = 100.0
        self.suffix = f" {self.unit}" if figure.kind is Kind.TIME or figure is SHARE else ""
        """What follows a value in a table. Other figures have their unit in their name."""
        self.median_of = _median_of(figure, self.cells)
        """Text such as ``median of 2 events`` if some run has several, or an empty string."""
        self.title = figure.title
        if self.median_of:
            self.title += f" ({self.median_of} in each run)"

    def value(self, summary: Summary) -> float:
        """Return the statistic in `unit`. If it `is_bound`, the true one is at least that."""
        return self.factor * (
            summary.median_at_least if self.statistic == "median" else summary.mean
        )

    def is_bound(self, summary: Summary) -> bool:
        """Whether the statistic depends on how long the runs with "never" would have taken."""
        return summary.median != summary.median_at_least

    def interval(self, summary: Summary) -> tuple[float, float] | None:
        """Return the 95 % interval in `unit`, unless there are too few runs or none was reached."""
        low, high = summary.low, summary.high
        if self.statistic != "median":
            low, high = summary.mean_low, summary.mean_high
        if low is None or high is None or low == inf:
            return None
        return self.factor * low, self.factor * high

    def value_text(self, summary: Summary) -> str:
        """Return text such as ``5.57``, ``at least 5.4`` or ``never``."""
        if self.value(summary) == inf:
            return "never"
        text = number(self.value(summary))
        return f"at least {text}" if self.is_bound(summary) else text

    def interval_text(self, summary: Summary) -> str:
        """Return text such as ``5.3 to 5.9`` or ``5.3 to never``, or an empty string."""
        return " to ".join(
            "never" if end == inf else number(end) for end in self.interval(summary) or ()
        )


def _median_of(figure: Figure, cells: Sequence[Cell]) -> str:
    sizes = {size for cell in cells for size in cell.median_sizes(figure.name)}
    if sizes <= {1}:
        return ""
    count = f"{min(sizes)} to {max(sizes)}" if len(sizes) > 1 else str(max(sizes))
    return f"median of {count} {figure.median_of}"
