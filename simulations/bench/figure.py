"""Benchmark definitions: named quantities and their goals relative to Serf or Consul."""

from dataclasses import dataclass, replace
from enum import Enum
lazy from collections.abc import Awaitable, Callable

lazy from simulations.bench.lab import Lab

__all__ = ["Figure", "Goal", "Group", "Quantity", "Samples", "Verdict"]

Samples = dict[str, list[float]]
"""Samples by quantity. Infinity means a timeout; no samples means it could not be measured."""


class Verdict(Enum):
    """Whether a measurement met its goal."""

    MET = "met"
    LEAST = "at least"
    MISSED = "missed"


@dataclass(frozen=True, slots=True)
class Goal:
    """A bound on our value, or on its ratio to a peer's in the same run."""

    value: float
    least: float | None = None
    """A weaker bound that must hold in any case."""
    above: bool = False
    """True if higher is better, which makes the bounds lower bounds."""
    against: str | None = "serf"
    """The peer to compare with, or None for an absolute bound."""
    by_size: tuple[tuple[int, float], ...] = ()
    """Pairs of a pool size and the bound that replaces `value` from that size on."""

    def at(self, size: int) -> Goal:
        """Return the goal for a pool of this size."""
        _, value = max((step for step in self.by_size if step[0] <= size), default=(0, self.value))
        return replace(self, value=value, by_size=())

    def judge(self, value: float) -> Verdict:
        """Compare a value or ratio with the bounds."""
        if self._holds(value, self.value):
            return Verdict.MET
        if self.least is not None and self._holds(value, self.least):
            return Verdict.LEAST
        return Verdict.MISSED

    def _holds(self, value: float, bound: float) -> bool:
        return value >= bound if self.above else value <= bound

    def __str__(self) -> str:
        sign = ">=" if self.above else "<="
        text = f"{sign} {self.value:g}" + (f" x {self.against}" if self.against else "")
        return text + (f" (at least {self.least:g})" if self.least is not None else "")


@dataclass(frozen=True, slots=True)
class Quantity:
    """One line of the report."""

    key: str
    label: str
    unit: str
    goal: Goal | None = None


@dataclass(frozen=True, slots=True)
class Group:
    """Quantities that are measured together, under one heading of the report."""

    name: str
    about: str
    quantities: tuple[Quantity, ...]


@dataclass(frozen=True, slots=True)
class Figure(Group):
    """A measurement on pools of one system."""

    measure: "Callable[[Lab, str], Awaitable[Samples]]"
    machines: bool = False
    """Whether it needs a network namespace for each agent. It then runs only on request."""
