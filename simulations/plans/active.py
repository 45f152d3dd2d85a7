"""The faults of a plan that are in force, and how they combine. Both runners derive their state here.

    loss, duplicate, reorder   each rate is an independent chance; the longest reorder delay applies
    delay, slow                the times add up
    cut, partition, disk_full  in force while any one of them is
    seed_name                  the latest one applies

A fault names nodes, so it outlasts their restarts and changes of address. A pause belongs to one
process instead, which keeps the latest end of its pauses.
"""

from dataclasses import dataclass, replace
from functools import reduce
lazy from collections.abc import Collection, Iterable, Sequence

from simulations.plans.steps import count_in, datacenter_of, datacenters_in, names_in
lazy from simulations.plans.plan import Step
lazy from simulations.world.network import Weather

__all__ = ["CUTS", "UNTIL_HEALED", "ActiveFaults", "Fault", "shortfall"]

CUTS = ("cut", "partition")
UNTIL_HEALED = frozenset(
    {*CUTS, "loss", "duplicate", "reorder", "delay", "slow", "disk_full", "seed_name"}
)
"""Faults that last until a heal if they have no duration."""


@dataclass(eq=False, slots=True)
class Fault:
    """A lasting step with the nodes that it selected. `number` is its index in the plan."""

    step: "Step"
    number: int
    nodes: frozenset[str] = frozenset()
    to: frozenset[str] = frozenset()
    had_two_sides: bool = False

    def separates(self, source: str, target: str) -> bool:
        """Whether this cut, partition or lossy link drops packets from `source` to `target`."""
        if self.step.is_one_way:
            return source in self.nodes and target in self.to
        return self._side(source) != self._side(target)

    def note_running(self, running: Iterable[str]) -> None:
        """Note whether there is anything to separate. A node that starts later may be a side."""
        if self.step.is_one_way:
            self.had_two_sides = len(self.nodes | self.to) > 1
        elif self.step.splits_nodes:
            self.had_two_sides |= len(set(map(self._side, {*running, *self.nodes, *self.to}))) > 1

    def adopt(self, name: str) -> None:
        """Extend the fault to a new node, if the step selected that node's datacenter."""
        if datacenter_of(name) in datacenters_in(self.step.nodes):
            self.nodes |= {name}
        if datacenter_of(name) in datacenters_in(self.step.to):
            self.to |= {name}

    @property
    def problem(self) -> str:
        """Why the fault could have no effect so far, or an empty string."""
        needs_two_sides = self.step.is_one_way or self.step.splits_nodes
        if needs_two_sides and self.nodes and not self.had_two_sides:
            return "no node is on the other side"
        return ""

    def _side(self, name: str) -> int:
        return 0 if name in self.nodes else 1 if name in self.to else 2


class ActiveFaults:
    """The faults that have begun and not ended, oldest first."""

    def __init__(self) -> None:
        self._faults: list[Fault] = []

    def add(self, fault: Fault) -> None:
        """Begin a fault."""
        self._faults.append(fault)

    def end(self, fault: Fault | None = None) -> list[Fault]:
        """End one fault, or all. Return those that had not ended before."""
        ended = [one for one in self._faults if fault in {one, None}]
        self._faults = [one for one in self._faults if one not in ended]
        return ended

    def of(self, *actions: str) -> list[Fault]:
        """Return the faults with these actions."""
        return [fault for fault in self._faults if fault.step.do in actions]

    def note_running(self, running: Collection[str]) -> None:
        """Take note of nodes that start. See `Fault.note_running`."""
        for fault in self._faults:
            fault.note_running(running)

    def weather(self, calm: Weather) -> Weather:
        """Return `calm` under the faults of the whole network. Delays replace its latency."""
        delays, reorders = self._on_all("delay"), self._on_all("reorder")
        return replace(
            calm,
            latency=sum(step.delay for step in delays) or calm.latency,
            jitter=sum(step.jitter for step in delays) or calm.jitter,
            loss=_chance(self._on_all("loss"), calm.loss),
            duplicate=_chance(self._on_all("duplicate"), calm.duplicate),
            reorder=_chance(reorders, calm.reorder),
            reorder_delay=max(
                (step.delay or calm.reorder_delay for step in reorders), default=calm.reorder_delay
            ),
        )

    def loss_to(self, name: str) -> float:
        """Return the chance that a packet to this node is lost, apart from the weather and links."""
        return _chance(step for step in self._on(name, "loss") if not step.is_lossy_link)

    def lossy_links(self) -> list[Fault]:
        """Return the losses that have ``to``."""
        return [fault for fault in self._faults if fault.step.is_lossy_link]

    def loss_between(self, source: str, target: str) -> float:
        """Return the chance that the lossy links drop a packet from `source` to `target`."""
        if source == target:  # such a packet does not leave its machine
            return 0.0
        return _chance(link.step for link in self.lossy_links() if link.separates(source, target))

    def slowness(self, name: str) -> float:
        """Return the seconds that the node spends on each input."""
        return sum(step.delay for step in self._on(name, "slow"))

    def disk_is_full(self, name: str, program: str = "") -> bool:
        """Whether the disk of the node's agent is full, or that of its `program`."""
        return any(step.program == program for step in self._on(name, "disk_full"))

    def _on(self, name: str, action: str) -> list[Step]:
        return [fault.step for fault in self.of(action) if name in fault.nodes]

    def _on_all(self, action: str) -> list[Step]:
        return [fault.step for fault in self.of(action) if not fault.step.nodes]


def _chance(steps: Iterable[Step], base: float = 0.0) -> float:
    return reduce(lambda chance, step: chance + (1 - chance) * step.rate, steps, base)


def shortfall(selector: str, chosen: Sequence[str], stopped: Sequence[str] = ()) -> str:
    """Say how a selection is less than the step asks for, or return an empty string.

    `stopped` are the chosen nodes that would have to run for the step.
    """
    if stopped:
        return f"{selector!r} selects {', '.join(stopped)}, not running"
    if absent := [name for name in names_in(selector) if name not in chosen]:
        return f"{selector!r} selects {', '.join(absent)}, not started yet"
    if not chosen:
        return f"{selector!r} selects no node"
    if len(chosen) < count_in(selector):
        return f"{selector!r} selects only {len(chosen)}"
    return ""
