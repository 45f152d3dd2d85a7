"""The table ``[chaos]`` of a plan: which faults to draw, on which nodes, and when.

A window of less than 24 s gets faults more often than every 6 s. By its end, killed nodes have had
2 s to start. For a step with ``random:N``, at least N nodes are spared. For an expectation about
``all``, at least one is, and the expectation covers the nodes that run at that moment.
"""

from dataclasses import dataclass
from random import Random
from typing import Any
lazy from collections.abc import Collection, Mapping, Sequence

from simulations.plans.chaos import DEFAULT_KINDS, check_kinds
from simulations.plans.steps import (
    PlanError,
    as_table,
    check_keys,
    check_selector,
    check_type,
    count_in,
    names_in,
    parse_seconds,
    parse_selector,
    select,
    suggestion,
)

__all__ = ["Chaos"]

_KEYS = ("faults", "nodes", "from", "until", "program", "end_early")


@dataclass(frozen=True, kw_only=True)
class Chaos:
    """Random faults between the seconds `start` and `until`. `nodes` is a selector."""

    faults: tuple[str, ...]
    nodes: str
    start: float
    until: float
    program: str = ""
    """Kills, restarts and pauses hit only this program, and `nodes` selects among its nodes."""
    end_early: bool | None = None
    """See `simulations.plans.chaos.draw`. None leaves the choice to `faults_of`."""

    @classmethod
    def parse(cls, data: object, seconds: float) -> Chaos:
        """Build it from a decoded table, for a plan that lasts `seconds`. Raises PlanError."""
        table = as_table(data, "chaos")
        check_keys(table, _KEYS, "chaos", "chaos")
        faults = table.get("faults", list(DEFAULT_KINDS))
        check_type(faults, list, "chaos.faults", 'a list such as ["kill", "pause"]')
        for number, kind in enumerate(faults):
            check_type(kind, str, f"chaos.faults[{number}]")
        check_type(table.get("program", ""), str, "chaos.program")
        check_type(table.get("end_early", False), bool, "chaos.end_early")
        return cls(
            faults=tuple(faults),
            nodes=parse_selector(table.get("nodes", "all"), "chaos.nodes"),
            start=parse_seconds(table.get("from", 0), "chaos.from"),
            until=parse_seconds(table.get("until", seconds), "chaos.until"),
            program=table.get("program", ""),
            end_early=table.get("end_early"),
        )

    def check(self, names: Sequence[str], seconds: float) -> None:
        """Raise PlanError unless it fits a plan with these initial nodes and this duration."""
        check_kinds(self.faults, "chaos.faults")
        if not 0 <= self.start < self.until <= seconds:
            raise PlanError(
                f"chaos from {self.start:g} until {self.until:g} is not a window "
                f"within the plan's {seconds:g} s"
            )
        check_selector(self.nodes, "chaos.nodes")
        if not self._selects_among(names):
            raise PlanError(
                f"chaos.nodes {self.nodes!r} must select among the initial nodes, "
                f"{names[0]} to {names[-1]}"
            )

    def check_border(self, datacenters: Collection[str]) -> None:
        """Raise PlanError if a ``border`` is to be drawn in a plan that has none."""
        if "border" in self.faults and len(datacenters) <= 1:
            raise PlanError(
                "chaos.faults: border needs two or more datacenters, "
                "such as datacenters = { east = 3, west = 3 }"
            )

    def check_program(self, names: Sequence[str], places: Mapping[str, Sequence[str]]) -> None:
        """Raise PlanError unless `program` runs on `nodes`. `places` has each program's nodes."""
        if not self.program:
            return
        if self.program not in places:
            known = f"the plan has {', '.join(places) or 'no programs'}"
            hint = suggestion(self.program, places, known)
            raise PlanError(f"chaos.program {self.program!r} is unknown{hint}")
        if not self._selects_among([name for name in names if name in places[self.program]]):
            raise PlanError(
                f"chaos.nodes {self.nodes!r} must select among the initial nodes "
                f"on which {self.program} runs"
            )

    def _selects_among(self, names: Sequence[str]) -> bool:
        wanted = len(names_in(self.nodes)) or count_in(self.nodes)
        return len(select(self.nodes, names, (), Random(0))) >= wanted

    def to_dict(self) -> dict[str, Any]:
        """Return the table as a plan file has it."""
        values = (
            list(self.faults),
            self.nodes,
            self.start,
            self.until,
            self.program or None,
            self.end_early,
        )
        return {key: value for key, value in zip(_KEYS, values, strict=True) if value is not None}
