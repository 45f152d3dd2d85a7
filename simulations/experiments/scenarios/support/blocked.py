"""Nodes whose messages are blocked while their timers run, as in the Lifeguard paper.

Incoming and outgoing messages are released together when the block ends. Unlike a paused process
(`World.pause`), a blocked node keeps probing and mistakes the silence for failed peers.
"""

from collections import Counter
from typing import Any
lazy from collections.abc import Callable

from simulations.world.network import Network
from simulations.world.shared import SharedWorld
from simulations.world.world import MAX_BACKLOG
lazy from gossip.wire.address import Address
lazy from simulations.world.chains import Depths
lazy from simulations.world.host import Host

__all__ = ["BlockedWorld"]


class _BlockedNetwork(Network):
    """A network that delays a blocked host's segments."""

    def __init__(self, world: BlockedWorld) -> None:
        net = world.network
        super().__init__(net._rng, net.weather, net._covered)  # noqa: SLF001 - it takes its place
        self.in_pieces = net.in_pieces
        self._world = world

    def segment_delay(self, source: Host, target: Host, held: float = 0.0) -> float:
        return super().segment_delay(source, target, held) + self._world.wait_of(source)


class BlockedWorld(SharedWorld):
    """A settled pool whose nodes can be blocked; arguments are those of `SharedWorld`."""

    def __init__(self, size: int, seed: int = 1, **options: Any) -> None:
        self._blocked_until: dict[str, float] = {}
        self._waiting: Counter[str] = Counter()
        super().__init__(size, seed, **options)
        self.network = _BlockedNetwork(self)

    def block(self, host: Host, seconds: float) -> None:
        """Delay all of a node's traffic for `seconds`, without stopping its timers."""
        until = self.now + seconds
        self._blocked_until[host.name] = max(self._blocked_until.get(host.name, 0.0), until)
        self.note("block", host.name, text=f"{seconds:.3f} s")

    def wait_of(self, host: Host) -> float:
        """How long a node's messages are still held up, seconds."""
        until = self._blocked_until.get(host.name, 0.0)
        return until - self.now if until > self.now else 0.0

    def give(self, host: Host, action: Callable[..., object], *args: Any) -> None:
        """Delay a blocked host's stream input too."""
        if wait := self.wait_of(host):
            self.at(self.now + wait, self.give, host, action, *args)
        else:
            super().give(host, action, *args)

    def _send(self, source: Host, data: bytes, address: Address) -> None:
        if wait := self.wait_of(source):
            self.at(self.now + wait, self._send, source, data, address)
        else:
            super()._send(source, data, address)

    def _arrive(self, address: Address, data: bytes, source: Host, depths: Depths) -> None:
        target = self.by_address.get(address)
        wait = 0.0 if target is None else self.wait_of(target)
        if target is None or not wait:
            super()._arrive(address, data, source, depths)
        elif self._waiting[target.name] >= MAX_BACKLOG:
            self.covered["packets_overflowed"] += 1
        else:
            self._waiting[target.name] += 1
            self.at(self.now + wait, self._let_in, target, address, data, source, depths)

    def _let_in(
        self, target: Host, address: Address, data: bytes, source: Host, depths: Depths
    ) -> None:
        self._waiting[target.name] -= 1
        self._arrive(address, data, source, depths)
