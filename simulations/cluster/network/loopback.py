"""Partitions and cuts without namespaces: the agents share loopback, and cut their own sockets."""

lazy from pathlib import Path

from simulations.cluster.network.network import Network
from simulations.local.walls import Cut
from simulations.plans.active import CUTS
lazy from simulations.local.walls import Walls
lazy from simulations.plans.active import Fault

__all__ = ["LoopbackNetwork"]


class LoopbackNetwork(Network):
    """Hands the cuts to `walls`. A plan with another fault of the network must have been refused."""

    def __init__(self, walls: Walls, folder: Path) -> None:
        super().__init__(None, dict, folder)
        self._walls = walls
        self._in_force: list[Fault] = []

    def write_rules(self) -> None:
        """Replace the cuts, and count what the previous ones have dropped."""
        before = self._in_force
        self._in_force = self.faults.of(*CUTS)
        self._walls.set(map(_cut_of, self._in_force))
        for fault in before:
            self.packets[fault] = self._walls.dropped(fault.number)


def _cut_of(fault: Fault) -> Cut:
    step = fault.step
    return Cut(
        fault.nodes, fault.to, one_way=step.do == "cut", udp_only=step.udp_only, number=fault.number
    )
