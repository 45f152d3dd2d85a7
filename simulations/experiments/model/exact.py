"""Measurements from the exact simulator, for validating the model."""

lazy from collections.abc import Iterable

import numpy as np

from gossip.events import MemberFailed, UserEvent
from simulations.world.network import Weather
from simulations.world.shared import SharedWorld
lazy from simulations.experiments.model.spread import Floats, Pool
lazy from simulations.world.host import Host

__all__ = ["ObservedWorld", "exact_detection", "exact_spread"]

WARM_UP = 1.5
"""Virtual seconds before measuring, enough for every member to send a probe."""
EVENT_LIMIT = 5.0
"""Virtual seconds for an event to reach everybody."""


class ObservedWorld(SharedWorld):
    """Records when each host first emits an event of one type."""

    def __init__(self, pool: Pool, seed: int, kind: type) -> None:
        self._kind = kind
        self.delivered_at: dict[str, float] = {}
        settings = {
            name: getattr(pool.config, name)
            for name in pool.config.__dataclass_fields__
            if name != "name"
        }
        super().__init__(
            pool.members,
            seed,
            weather=Weather(latency=pool.latency, loss=pool.loss),
            **settings,
        )
        for host in self.hosts.values():
            host.keep_events = False

    def _told(self, host: Host, events: Iterable[object]) -> None:
        for event in events:
            if isinstance(event, self._kind):
                self.delivered_at.setdefault(host.name, self.now)


def _times(world: ObservedWorld, start: float, expected: int) -> Floats:
    times = np.full(expected, np.inf)
    times[: len(world.delivered_at)] = [at - start for at in world.delivered_at.values()]
    return times


def exact_spread(pool: Pool, seed: int) -> Floats:
    """Return each member's delivery delay for one event, in seconds, or infinity on timeout."""
    world = ObservedWorld(pool, seed, UserEvent)
    world.run(WARM_UP)
    start = world.now
    world.fire(next(iter(world.hosts.values())), "deploy", b"v2")
    end = start + EVENT_LIMIT
    while len(world.delivered_at) < pool.members and world.now < end:
        world.run(0.05)
    return _times(world, start, pool.members)


def exact_detection(pool: Pool, seed: int, *, limit: float = 300.0) -> Floats:
    """Return the seconds until each other member reports a killed process as failed."""
    world = ObservedWorld(pool, seed, MemberFailed)
    world.run(WARM_UP)
    start = world.now
    world.kill(next(iter(world.hosts.values())))
    while len(world.delivered_at) < pool.members - 1 and world.now < start + limit:
        world.run(0.25)
    return _times(world, start, pool.members - 1)
