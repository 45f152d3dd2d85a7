"""The network faults of whole agents in virtual time."""

from typing import Final
lazy from pathlib import Path

from simulations.cluster.network.network import Network
from simulations.plans.active import CUTS
from simulations.world.network import SlowLink
lazy from simulations.plans.active import Fault
lazy from simulations.virtual import VirtualLoop
lazy from simulations.world.host import Host

__all__ = ["SimulatedNetwork"]

_COUNTERS: Final = {"duplicate": "packets_duplicated", "reorder": "packets_reordered"}
"""What the loop counts under these faults."""


class SimulatedNetwork(Network):
    """Hands the faults to the network of a virtual loop. As on processes, a loss hits TCP too.

    Faults that overlap each count a packet that one of them has dropped, duplicated or reordered.
    """

    def __init__(self, loop: VirtualLoop, folder: Path) -> None:
        super().__init__(None, dict, folder)
        self._loop = loop
        self._calm = loop.network.weather
        self._links: dict[Fault, SlowLink] = {}
        self._totals: dict[Fault, int] = {}
        """For each fault of the whole network, its `_total` at the last change."""
        loop.network.on_disturbed = self._count_drop

    async def start_relay(self) -> None:
        """Do nothing: the loop's network delays packets itself."""

    def write_rules(self) -> None:
        """Count what the previous faults have done, and put the current ones in force."""
        self._count_since_last_change()
        faults, network = self.faults, self._loop.network
        self._links = {
            fault: SlowLink(fault.nodes, fault.step.delay, fault.step.jitter)
            for fault in faults.of("delay")
            if fault.step.is_slow_link
        }
        self._totals = {
            fault: self._total(fault)
            for fault in faults.of("delay", *_COUNTERS)
            if fault not in self._links
        }
        network.slow_links = list(self._links.values())
        network.weather = faults.weather(self._calm)
        network.link_loss = self._loss_between if faults.of("loss") else None
        network.mend()
        if self._dead:
            network.cut("dead", self._has_dead_end)
        for fault in faults.of(*CUTS):
            self._cut(fault)

    def _cut(self, fault: Fault) -> None:
        def separates(source: Host, target: Host) -> bool:
            return fault.separates(source.name, target.name)

        self._loop.network.cut(f"step {fault.number}", separates, udp_only=fault.step.udp_only)

    def _has_dead_end(self, source: Host, target: Host) -> bool:
        return source.name in self._dead or target.name in self._dead

    def _loss_between(self, source: str, target: str) -> float:
        """Return the chance of a loss, apart from those of the whole network."""
        passing = 1 - self.faults.loss_between(source, target)
        return 1 - passing * (1 - self.faults.loss_to(target))

    def _total(self, fault: Fault) -> int:
        """Return how many packets a fault of this kind could have touched since the start."""
        if fault.step.do == "delay":
            return self._loop.trace.length
        return self._loop.covered[_COUNTERS[fault.step.do]]

    def _count_since_last_change(self) -> None:
        for fault, link in self._links.items():
            self.packets[fault] += link.packets
        for fault, before in self._totals.items():
            self.packets[fault] += self._total(fault) - before

    def _count_drop(self, source: Host, target: Host) -> None:
        """Credit a dropped packet to the cuts on its way, or else to the losses there."""
        hits = [one for one in self.faults.of(*CUTS) if one.separates(source.name, target.name)]
        if not hits and not self._has_dead_end(source, target):
            hits = [one for one in self.faults.of("loss") if _covers(one, source.name, target.name)]
        self.packets.update(hits)


def _covers(loss: Fault, source: str, target: str) -> bool:
    if loss.step.is_lossy_link:
        return loss.separates(source, target)
    return not loss.step.nodes or target in loss.nodes
