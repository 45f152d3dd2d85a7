"""What all engines share about steps with ``when``: which nodes they keep, and when a step is complete.

| a step that | is complete when |
| --- | --- |
| fires events | they have arrived at every node that they are for, and that has kept running |
| kills nodes, or lets them leave | every other node that has kept running shows that |
| begins a lasting fault | the fault has ended |
| expects something, or runs a command | that has succeeded on all its nodes |
| does anything else | it has been carried out |

A step that did not work is never complete.
"""

from dataclasses import replace
from functools import partial
from math import inf
from typing import Final, Protocol
lazy from collections.abc import Callable, Collection, Iterator, Sequence

from simulations.cluster.results.datacenters import DatacentersRecord
from simulations.cluster.results.reach import listed
from simulations.local.agent import ALIVE, LEAVING
from simulations.plans.effects import takes_stopped_nodes
from simulations.plans.steps import WAN, is_counted, tag_in
from simulations.plans.waiting import condition_text
lazy from simulations.cluster.results.record import Deed, Record
lazy from simulations.plans.plan import Step

__all__ = [
    "LOOK_INTERVAL", "Completion", "Engine", "begin_waiting_step", "is_selected_early", "note_timeout",
]  # fmt: skip

LOOK_INTERVAL = 0.01
"""Seconds between two looks at a condition, except a command."""
_TIMED: Final = frozenset({"pause", "poison"})
"""The lasting faults that `Engine.is_under_way` does not know."""


class Engine(Protocol):
    """What a `Completion` cannot read in the record."""

    @property
    def second(self) -> float:
        """The time of the plan."""

    def status(self, node: str, member: str, *, wan: bool) -> int | None:
        """Return how a node lists a member: 0 if it does not, and None if the node has no view now."""

    def is_under_way(self, number: int) -> bool:
        """Whether the fault or the work of the step with this index goes on."""


class Completion:
    """Tells whether a step that has been carried out is complete.

    Each look continues where the last one stopped, so many looks at a large pool cost as much as one.
    """

    def __init__(self, engine: Engine, record: Record, number: int, step: Step) -> None:
        self._engine = engine
        self._record = record
        self._number = number
        self._step = step
        self._parts = self._each_part()
        self._part: Callable[[], bool] | None = next(self._parts)

    def is_reached(self) -> bool:
        """Look again. Once true, it stays true."""
        while self._part is not None and self._part():
            self._part = next(self._parts, None)
        return self._part is None

    def is_over(self) -> bool:
        """Whether the step is complete, or has failed."""
        return self.is_reached() or self._number in self._record.failed_steps

    def _each_part(self) -> Iterator[Callable[[], bool]]:
        """Yield the conditions, each after the one before it has held."""
        record, number = self._record, self._number
        yield lambda: not self._engine.is_under_way(number)
        yield lambda: number not in record.failed_steps
        for verdict in [one for one in record.verdicts if one.step == number]:
            yield lambda: verdict.met  # noqa: B023 - it is used before the next one
        yield from self._arrivals()
        for deed in [one for one in record.deeds if one.step == number]:
            if deed.action in _TIMED:
                yield lambda: self._engine.second >= self._end_of(deed)  # noqa: B023 - the same
            elif deed.what in {"kill", "leave"}:
                yield from self._notices(deed)

    def _arrivals(self) -> Iterator[Callable[[], bool]]:
        record = self._record
        for event in record.events_by_step.get(self._number, ()):
            nodes = record.meant_for(event, record.pool_of(event.source))
            yield lambda: not event.arrived.keys().isdisjoint(nodes)  # noqa: B023 - see `_each_part`
            for node in nodes:
                yield lambda: node in event.arrived or not record.ran_on(node, event.at)  # noqa: B023

    def _notices(self, deed: Deed) -> Iterator[Callable[[], bool]]:
        record = self._record
        servers = record.wan().lives if isinstance(record, DatacentersRecord) else ()
        for member in deed.whom:
            if deed.what == "leave":
                yield lambda: self._has_exited(member)  # noqa: B023 - see `_each_part`
            views = [(node, False) for node in record.pool_of(member)]
            views += [(node, True) for node in servers if member in servers]
            for node, wan in views:
                if node != member:
                    yield lambda: self._has_noticed(node, member, deed.at, wan=wan)  # noqa: B023

    def _has_exited(self, member: str) -> bool:
        is_replaced = self._record.lives[member][-1].ended_by != self._number
        return is_replaced or self._engine.status(member, member, wan=False) is None

    def _has_noticed(self, node: str, member: str, since: float, *, wan: bool) -> bool:
        if not self._record.ran_on(node, since):
            return True
        return self._engine.status(node, member, wan=wan) not in {None, ALIVE, LEAVING}

    def _end_of(self, deed: Deed) -> float:
        """Return when a pause or a poison ends, as far as is known now."""
        record = self._record
        heals = (one for one in record.deeds if one.what == "heal")
        healed = min((one.at for one in heals if deed.precedes(one.at, one.step)), default=inf)
        if deed.action == "pause":
            paused = filter(partial(self._has_process, deed), deed.whom)
            return min(healed, max((record.end_of_pause(deed, one) for one in paused), default=0))
        return min(healed, deed.until) if self._step.seconds else healed

    def _has_process(self, pause: Deed, node: str) -> bool:
        """Whether the paused node or program has not been killed."""
        if pause.on_pool:
            return self._record.lives[node][-1].ended is None
        runs = self._record.runs
        return any(
            (run.node, run.program, run.ended) == (node, pause.program, None) for run in runs
        )


def is_selected_early(step: Step) -> bool:
    """Whether the selector of a waiting step could select other nodes later than at its ``at``."""
    return step.nodes == "all" or is_counted(step.nodes) or bool(tag_in(step.nodes))


def begin_waiting_step(
    record: Record,
    number: int,
    step: Step,
    selected: Sequence[str],
    *,
    running: Collection[str],
    second: float,
) -> Step | None:
    """Record that a wait is over, and return an ordinary step to carry out. None if it has no node left.

    `selected` are the nodes that it had at its ``at``. Those of ``all`` and ``tag:`` that have
    stopped since are left out, as they would be without the wait.
    """
    record.starts[number] = second
    ordinary = replace(step, at=round(second, 3), when=None)
    if not is_selected_early(step):
        return ordinary
    if step.nodes == "all" and step.has_verdicts and step.pool != WAN:
        _warn_of_later_nodes(record, number, ordinary, set(running).difference(selected))
    keeps_stopped = is_counted(step.nodes) or (tag_in(step.nodes) and takes_stopped_nodes(step))
    if names := [name for name in selected if keeps_stopped or name in running]:
        return replace(ordinary, nodes=",".join(names))
    record.step_failed(number, ordinary, f"the nodes of {step.nodes!r} stopped while it waited")
    return None


def _warn_of_later_nodes(record: Record, number: int, step: Step, others: Collection[str]) -> None:
    """Name the running nodes that a check of ``all`` omits, such as the one whose restart it waited for."""
    if later := [name for name in others if record.lives[name][-1].began]:
        record.warnings.append(
            f"{step.display_name(number)} did not check {listed(later)}, because a step that waits "
            "selects its nodes at its at. To check nodes that start after that time, write their names."
        )


def note_timeout(
    record: Record, number: int, step: Step, deadline: float, detail: str = ""
) -> None:
    """Fail a step whose condition did not hold in time."""
    assert step.when is not None  # noqa: S101 - it has waited
    why = f"it never began, because it waited in vain until {deadline:g} s for {condition_text(step.when)}"
    record.step_failed(number, step, f"{why} ({detail})" if detail else why)
