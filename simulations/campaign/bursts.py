"""Adds bursts, receipts and large events to a plan, and small logs and members without a log."""

from dataclasses import replace
from random import Random

from simulations.plans.plan import Step
from simulations.world.handlers import HANDLED_EVENT
lazy from simulations.plans.plan import Plan

__all__ = ["with_bursts"]

ABSENCES = frozenset({"cut", "partition", "kill", "leave", "pause", "loss"})
"""The faults that make a member miss gossip."""
DELIVERIES = 2500
"""Events times members that the bursts of one plan may cost."""
WITH_RECEIPTS = 8
"""Steps per plan that collect receipts."""
SIZES = (0, 0, 0, 600, 600, 3000, 70_000)
"""Payloads of those steps. All but 0 are large, and the last makes a pull's answer large too."""
LOGS: tuple[dict[str, float], ...] = (
    {}, {}, {}, {"event_log_size": 8192}, {"event_retention": 10.0}, {"event_retention": 0.0},
)  # fmt: skip


def with_bursts(plan: Plan, seed: int) -> Plan:
    """Add events to a plan, and keep its other steps."""
    rng = Random(f"bursts {seed}")
    # A small ring lets a short burst overflow it, as thousands of events do by default.
    settings = plan.settings | rng.choice(LOGS) | rng.choice(({}, {"event_buffer": 32}))
    plain = rng.randint(1, plan.nodes // 2) if plan.nodes > 1 and rng.random() < 0.3 else 0
    faults = [step for step in plan.steps if step.do in ABSENCES]
    steps, left = list(plan.steps), DELIVERIES // plan.nodes
    for number, fault in enumerate(rng.sample(faults, len(faults))):
        senders, count = rng.choice((1, 2)), rng.choice((3, 20, 60))
        at = fault.at + rng.uniform(0, min(fault.seconds or 5, 20))
        if senders * count <= left and at < plan.seconds:
            left -= senders * count
            who = f"random:{senders}"
            steps.append(Step(at=at, do="fire", nodes=who, payload=f"{number}", count=count))
    steps += _with_receipts(Random(f"receipts {seed}"), steps, plan.seconds)
    steps.sort(key=lambda step: step.at)
    return replace(plan, settings=settings, plain=plain, steps=tuple(steps))


def _with_receipts(rng: Random, steps: list[Step], seconds: float) -> list[Step]:
    """Draw events with receipts, shortly before or after other steps."""
    chosen = rng.sample(steps, min(len(steps), WITH_RECEIPTS))
    return [_delivery_near(rng, step, number, seconds) for number, step in enumerate(chosen)]


def _delivery_near(rng: Random, step: Step, number: int, seconds: float) -> Step:
    """Draw one step that collects receipts, close to `step` and within the plan's `seconds`."""
    at = step.at + rng.uniform(-1, 3)
    return Step(
        at=min(max(at, 0), seconds),
        do="deliver",
        nodes=rng.choice(("first:1", "random:1")),
        name=HANDLED_EVENT,
        payload=f"{number}",
        count=rng.choice((1, 1, 3)),
        size=rng.choice(SIZES),
        handled=rng.random() < 0.5,
        within=rng.choice((1.0, 10.0, 30.0)),
    )
