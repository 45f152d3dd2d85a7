"""The fault ``reuse_address``: a node of another pool takes over a member's address."""

from random import Random
from typing import Any

from simulations.plans.plan import Step
lazy from gossip.wire.keyring import Keyring
lazy from simulations.world.host import Host
lazy from simulations.world.world import World

__all__ = ["reuse_address", "reuse_steps"]

SHARE = 0.8
"""The share of generated plans that get this fault."""


def reuse_steps(seed: int, nodes: int, seconds: float) -> list[Step]:
    """Draw a seed's steps. Their own generator leaves the rest of the plan as it is."""
    rng = Random(f"addresses {seed}")
    if rng.random() >= SHARE:
        return []
    # Spare the running seeds: a join through a seed's address is one that the user asked for.
    choices = ("dead:1", "last:1", "last:1") if nodes > 3 else ("dead:1",)
    return [
        Step(at=rng.uniform(0.1, 0.9) * seconds, do="reuse_address", nodes=rng.choice(choices))
        for _ in range(rng.randint(1, 3))
    ]


def reuse_address(
    world: World, host: Host, keyrings: tuple[Keyring | None, Keyring | None], **settings: Any
) -> None:
    """Kill `host`, and start a pool of two with the same key, one of them at its address."""
    world.kill(host, machine=True)
    if world.by_address.get(host.address) is not host:
        return  # it is taken already
    world.covered["addresses_reused"] += 1
    pool = f"strangers-{world.covered['addresses_reused']}"
    ip, port = host.address
    first = world.add(f"{pool}-a", pool=pool, keyring=keyrings[0], **settings)
    settings["port"] = port  # a plan's settings may name it too
    heir = world.add(f"{pool}-b", ip=ip, pool=pool, keyring=keyrings[1], **settings)
    world.join(heir, first)
