"""Turns costs into a table with the worst gap first.

A row's *gap* is the larger of two ratios, and 1 or less is no gap:

* our CPU time over Consul's, at the size where that is worse;
* our growth from the small to the tenfold input, over the growth that the job needs.

Reading one key is a constant job. If it takes 1 ms among 500 keys and 3 ms among 5,000, its gap is 3.
Listing the keys is a linear job, so the same times would give 0.3.
"""

from dataclasses import dataclass, field
from enum import Enum
lazy from collections.abc import Iterable

from simulations.bench.participant import RELEASE
from simulations.bench.report import number
from simulations.reports.tables import text_table

__all__ = ["AGENT", "CONSUL", "FACTORS", "Job", "Row", "table", "worst_first"]

AGENT, CONSUL = "agent", "consul"
SMALL, TENFOLD = FACTORS = (1, 10)


class Job(Enum):
    """How the necessary work depends on the input. The value is its growth at a tenfold input."""

    CONSTANT = 1
    LINEAR = TENFOLD


@dataclass
class Row:
    """One operation.

    Attributes:
        name: the subject, the operation and its small input.
        costs: CPU milliseconds of one operation, by system and factor of the input.
    """

    name: str
    job: Job
    costs: dict[tuple[str, int], float] = field(default_factory=dict)

    @property
    def excess_growth(self) -> float:
        """Our growth over the growth that the job needs."""
        return self.costs[AGENT, TENFOLD] / self.costs[AGENT, SMALL] / self.job.value

    @property
    def over_consul(self) -> float | None:
        """Our cost over Consul's at the worse size, or None if Consul was not measured."""
        if (CONSUL, SMALL) not in self.costs:
            return None
        return max(self.costs[AGENT, factor] / self.costs[CONSUL, factor] for factor in FACTORS)

    @property
    def gap(self) -> float:
        """The larger of the two ratios."""
        return max(self.excess_growth, self.over_consul or 0.0)


def worst_first(rows: Iterable[Row]) -> list[Row]:
    """Order rows by their gap."""
    return sorted(rows, key=lambda row: row.gap, reverse=True)


def table(rows: Iterable[Row]) -> str:
    """Lay the rows out, the worst gap first. A system without figures gets no column."""
    ordered = worst_first(rows)
    systems = [
        system
        for system in (AGENT, CONSUL, RELEASE)
        if any((system, SMALL) in row.costs for row in ordered)
    ]
    head = ["CPU ms at the input named / at ten times that", "gap", "growth", "job", *systems]
    lines = [
        [
            row.name,
            f"{row.gap:.1f}",
            f"{row.excess_growth * row.job.value:.1f}",
            row.job.name.lower(),
            *(_both_sizes(row, system) for system in systems),
        ]
        for row in ordered
    ]
    return "\n".join(text_table(head, lines, numbers=True))


def _both_sizes(row: Row, system: str) -> str:
    if (system, SMALL) not in row.costs:
        return "-"
    return " / ".join(number(row.costs[system, factor]) for factor in FACTORS)
