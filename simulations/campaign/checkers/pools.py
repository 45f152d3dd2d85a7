# ruff: noqa: D102 - `Checker` defines and documents the hooks
"""The checker that pools share no messages (S12). `NoForeignMember` checks their members."""

from collections import defaultdict

from gossip.events import QueryReceived, UserEvent
from simulations.world.watch import Checker
lazy from gossip.events import Event
lazy from simulations.world.host import Host
lazy from simulations.world.watch import Watch

__all__ = ["NoForeignMessage"]


class NoForeignMessage(Checker):
    """S12: no node delivers a user event or a query of another pool."""

    invariant = "S12"

    def __init__(self, watch: Watch) -> None:
        super().__init__(watch)
        self._fired_in: dict[tuple[int, str, bytes], set[str]] = defaultdict(set)

    def fired(self, host: Host, ltime: int, name: str, payload: bytes) -> None:
        self._fired_in[ltime, name, payload].add(host.pool)

    def told(self, host: Host, event: Event) -> None:
        match event:
            case UserEvent():
                pools = self._fired_in.get((event.ltime, event.name, event.payload))
            case QueryReceived() if event.source in self.world.hosts:
                pools = {self.world.hosts[event.source].pool}
            case _:
                return
        if pools and host.pool not in pools:
            self.violated(
                f"{host.name} of {host.pool!r} got {event.name} of {min(pools)!r}", host.name
            )
