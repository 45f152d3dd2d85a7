"""Which nodes an event, a query or the news of a kill reached, as figures and in words.

Every node that ran at the time counts, whatever happened to it later. A node that was never
reached has no delay. The figures then take the time that it waited, which is a lower bound.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from simulations.reports.units import duration

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

__all__ = ["Query", "Reach", "events_text", "queries_text"]

NAMED = 4
"""How many nodes a sentence lists."""


@dataclass(frozen=True, slots=True)
class Reach:
    """What became of one event or kill at the nodes that ran at the time."""

    at: float
    """When it was fired, or when the node was killed."""
    delays: Mapping[str, float]
    """The seconds until each node showed it."""
    missed: Sequence[str]
    """The nodes that had not shown it when the run ended."""
    waited: float
    """The longest time for which one of the `missed` nodes could have shown it."""
    origin: str = ""
    """The node that fired the event. Its own delay says nothing about the network."""

    @property
    def times(self) -> list[float]:
        """The sorted delays at the other nodes."""
        return sorted(delay for name, delay in self.delays.items() if name != self.origin)

    @property
    def others(self) -> int:
        """How many other nodes it could have reached."""
        return len({*self.delays, *self.missed} - {self.origin})

    @property
    def until_all(self) -> float:
        """The seconds until the last node showed it. Only a lower bound if one never did."""
        return max([self.waited, *self.times])


@dataclass(slots=True)
class Query:
    """A query of an ``ask`` step."""

    at: float
    name: str
    by: str
    step: int | None
    acknowledged: list[str] = field(default_factory=list)
    answered: list[str] = field(default_factory=list)
    """The nodes whose handler sent an answer."""
    is_open: bool = False
    """The run ended while replies could still arrive."""


def events_text(reaches: Sequence[Reach]) -> str:
    """Say whom the events of one step reached, and how long the slowest delivery took."""
    missed = {name for reach in reaches for name in reach.missed}
    reached = {name for reach in reaches for name in reach.delays} - missed
    text = f"reached {_share(reached, missed)}"
    times = [time for reach in reaches for time in reach.times[-1:]]
    if times and reached:
        text += f" in {duration(max(times))}"
    text += _who(reached, missed)
    if missed and len(reaches) > 1:
        incomplete = sum(bool(reach.missed) for reach in reaches)
        text += f" ({incomplete} of {len(reaches)} events)"
    return text


def queries_text(queries: Sequence[Query], silent: Collection[str]) -> str:
    """Say who replied to the queries of one step. The `silent` nodes did not reply to all."""
    answered = {name for query in queries for name in query.answered}
    replied = answered.union(*(query.acknowledged for query in queries)).difference(silent)
    text = f"acknowledged by {_share(replied, silent)}{_who(replied, silent)}"
    if silent and len(queries) > 1:
        text += f" (for some of {len(queries)} queries)"
    if silent and any(query.is_open for query in queries):
        text += " before the run ended"
    if answered:
        text += f"; answered by {_listed(answered)}"
    return text


def _share(reached: Collection[str], missed: Collection[str]) -> str:
    total = len(reached) + len(missed)
    if total == 1:
        return f"{len(reached)} of 1 node"
    return f"{len(reached)} of {total} nodes" if missed else f"all {total} nodes"


def _who(reached: Collection[str], missed: Collection[str]) -> str:
    if not missed:
        return ""
    named = f": {_listed(reached)}" if 0 < len(reached) <= NAMED else ""
    return f"{named}; not {_listed(missed)}"


def _listed(names: Collection[str]) -> str:
    text = ", ".join(sorted(names)[:NAMED])
    return text if len(names) <= NAMED else f"{text} and {len(names) - NAMED} more"
