"""Members that miss another's end, and come back after the pool has reaped its record."""

from dataclasses import replace
from random import Random

from simulations.plans.plan import Step
lazy from simulations.plans.plan import Plan

__all__ = ["with_sleeper"]

FEWEST_NODES = 3
ABSENCE = (50.0, 90.0)
"""Seconds. They cover the verdict, the gossip to the dead and a round of probes."""


def with_sleeper(plan: Plan, seed: int) -> Plan:
    """Add one such story to the plan of every fourth seed, and keep its other steps."""
    rng = Random(f"sleeper {seed}")
    seconds = rng.uniform(*ABSENCE)
    if seed % 4 != 3 or plan.nodes < FEWEST_NODES or plan.seconds < seconds + 30:
        return plan
    at = rng.uniform(10, plan.seconds - seconds - 20)
    sleeper, victim, witness = rng.sample(plan.names, 3)
    pause = Step(at=at, do="pause", nodes=sleeper, seconds=seconds)
    cut = Step(at=at, do="partition", nodes=sleeper, seconds=seconds)
    deafness = Step(at=at, do="cut", nodes="all", to=sleeper, seconds=seconds)
    last_news = Step(at=at - 0.01, do="tags", nodes=victim, tags={**_tags(plan), "last": "words"})
    crash = Step(at=at + 1, do="kill", nodes=victim, machine=rng.random() < 0.5)
    leave = Step(at=at + 1, do="leave", nodes=victim)
    prune = Step(at=at + 15, do="force_leave", nodes=witness, to=victim, prune=True)

    absence = rng.choice(([pause], [cut], [pause, cut], [deafness], [last_news, pause, cut]))
    end = rng.choice(([crash], [leave], [crash, prune]))
    steps = sorted([*plan.steps, *absence, *end], key=lambda step: step.at)
    return replace(plan, steps=tuple(steps))


def _tags(plan: Plan) -> dict[str, str]:
    return dict(plan.settings.get("tags", {}))
