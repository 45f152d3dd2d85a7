"""Lets steps with ``when.after`` wait, in the gossip core. See `simulations.cluster.waits`."""

from dataclasses import dataclass
lazy from collections.abc import Callable

from simulations.cluster.waits import (
    LOOK_INTERVAL,
    Completion,
    begin_waiting_step,
    is_selected_early,
    note_timeout,
)
from simulations.plans.effects import takes_stopped_nodes
from simulations.plans.waiting import awaited_steps
lazy from simulations.campaign.faults import Faults
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Step

__all__ = ["VirtualWaits"]


@dataclass(slots=True)
class _Wait:
    number: int
    step: "Step"
    selected: list[str]
    delay: float


class VirtualWaits:
    """The waits of one run, from the present moment on. It is the `Engine` of their completions."""

    def __init__(self, faults: Faults, record: Record, is_asking: Callable[[int], bool]) -> None:
        """`is_asking` tells whether the step with an index has an open query."""
        self._faults = faults
        self._world = faults.world
        self._record = record
        self._is_asking = is_asking
        self._begun = self._world.now
        self._waits: dict[str, dict[int, _Wait]] = {
            label: {} for label in awaited_steps(faults.plan.steps)
        }
        """The waits for each step that is not complete, by its label and then by their index."""
        self._undecided = 0

    @property
    def second(self) -> float:
        """See `Engine`."""
        return self._world.now - self._begun

    def status(self, node: str, member: str, *, wan: bool) -> int | None:  # noqa: ARG002 - there is one pool
        """See `Engine`."""
        host = self._world.hosts[node]
        if not host.active:
            return None
        listed = host.node.members.get(member)
        return int(listed.status) if listed else 0

    def is_under_way(self, number: int) -> bool:
        """See `Engine`."""
        return self._faults.is_under_way(number) or self._is_asking(number)

    def decided(self) -> bool:
        """Whether every step that has waited has failed, or has begun and had its ``seconds``."""
        return not self._undecided

    def carried_out(self, number: int, step: Step) -> None:
        """Follow the step with this index until it is complete, if another one waits for that."""
        if step.label in self._waits:
            self._look(step.label, Completion(self, self._record, number, step))

    def wait(self, number: int, step: Step) -> None:
        """Select a step's nodes, and carry it out once its condition holds."""
        when = step.when
        assert when is not None  # noqa: S101 - only such steps wait
        selected = []
        if is_selected_early(step):
            selected = self._faults.names_for(
                number, step.nodes, with_stopped=takes_stopped_nodes(step)
            )
            if not selected:
                return
        wait = _Wait(number, step, selected, when.delay)
        self._undecided += 1
        if (waits := self._waits.get(when.after)) is None:
            self._release(wait)
            return
        waits[number] = wait
        deadline = when.deadline(step.at, self._faults.plan.seconds)
        self._world.at(self._begun + deadline, self._expire, when.after, number, deadline)

    def _look(self, label: str, completion: Completion) -> None:
        if completion.is_reached():
            for wait in self._waits.pop(label).values():
                self._release(wait)
        elif self._undecided or self.second <= self._faults.plan.seconds:
            self._world.at(self._world.now + LOOK_INTERVAL, self._look, label, completion)

    def _expire(self, label: str, number: int, deadline: float) -> None:
        if wait := self._waits.get(label, {}).pop(number, None):
            self._undecided -= 1
            note_timeout(self._record, number, wait.step, deadline)

    def _release(self, wait: _Wait) -> None:
        self._world.at(self._world.now + wait.delay, self._begin, wait)

    def _begin(self, wait: _Wait) -> None:
        self._undecided -= 1
        hosts = self._world.hosts
        running = {name for name in self._record.lives if hosts[name].active}
        step = begin_waiting_step(
            self._record, wait.number, wait.step, wait.selected, running=running, second=self.second
        )
        if step is not None:
            self._faults.begin_step(wait.number, step)
            if step.lasting:
                self._undecided += 1
                self._outlast(Completion(self, self._record, wait.number, step))

    def _outlast(self, fault: Completion) -> None:
        if fault.is_over():
            self._undecided -= 1
        else:
            self._world.at(self._world.now + LOOK_INTERVAL, self._outlast, fault)
