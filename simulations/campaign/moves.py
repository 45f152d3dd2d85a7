"""Members that move: they restart at a new address and keep their node ID."""

from dataclasses import replace
from random import Random

from gossip.swim.addresses.claims import ID_TAG
from simulations.plans.plan import Step
lazy from simulations.plans.plan import Plan

__all__ = ["NODE_ID", "with_moves"]

NODE_ID = {ID_TAG: "kept"}
"""One ID serves all nodes, because it is compared only between processes of one name."""
MEAN_PAUSE = 40.0
"""Average seconds between moves."""


def with_moves(plan: Plan, seed: int) -> Plan:
    """Add node IDs and moves to the plan of every fourth seed, and keep its other steps."""
    if seed % 4 != 2:
        return plan
    rng = Random(f"moves {seed}")
    steps = [replace(s, tags=s.tags | NODE_ID) if s.do == "tags" else s for s in plan.steps]
    at = 10.0
    while (at := at + rng.expovariate(1 / MEAN_PAUSE)) < plan.seconds - 5:
        who, memory = rng.choice(("random:1", "random:2", "dead:1")), rng.random() < 0.7
        steps.append(Step(at=at, do="restart", nodes=who, with_memory=memory, new_address=True))
    settings = {**plan.settings, "tags": plan.settings.get("tags", {}) | NODE_ID}
    return replace(plan, settings=settings, steps=tuple(sorted(steps, key=lambda step: step.at)))
