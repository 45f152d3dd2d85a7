"""Find what is valid in a plan, but is probably not what its author meant."""

from dataclasses import fields
lazy from collections.abc import Iterator

from simulations.plans.steps import step_place
lazy from simulations.plans.plan import Plan

__all__ = ["doubts_about", "size_doubt"]

MOST_JOINING = 200
"""Nodes whose joins take up to about half a minute to simulate. 1,000 need some gigabytes."""
MOST_AGENTS = 60
"""The most nodes of a plan with datacenters that get no warning about their cost."""


def size_doubt(plan: Plan) -> str:
    """Return a warning if a plan is too large to begin soon in virtual time, or an empty string."""
    if plan.datacenters and plan.nodes > MOST_AGENTS:
        return (
            f"with datacenters, each of the {plan.nodes} nodes is a whole agent, so the run "
            "is slow. 150 nodes need about 40 s of CPU to start and to simulate one minute"
        )
    if plan.joined or plan.nodes <= MOST_JOINING:
        return ""
    return (
        f"the joins of {plan.nodes} nodes take much time and memory to simulate, which both grow "
        "with the square of their number. To skip the joins, add joined = true to the plan"
    )


def doubts_about(plan: Plan) -> Iterator[str]:
    """Yield a warning for each likely mistake. The plan still runs as it is written."""
    keys = {field.name for field in fields(plan)}
    for name, size in plan.datacenters.items():
        if name in keys:  # in TOML, every key below a table's heading belongs to that table
            yield (
                f"datacenters.{name} = {size} is read as a datacenter named {name!r}. "
                f"If you mean the plan's {name}, move that line above [datacenters]"
            )
    yield from _waits_during_chaos(plan)
    for number, step in enumerate(plan.steps):
        if step.do != "delay":
            continue
        for key, seconds in (("delay", step.delay), ("jitter", step.jitter)):
            if seconds > plan.seconds:
                yield (
                    f"{step_place(number, step.label)}.{key} is {seconds:g} s, longer than the "
                    f'plan\'s {plan.seconds:g} s. For milliseconds, write {key} = "{seconds:g}ms"'
                )


def _waits_during_chaos(plan: Plan) -> Iterator[str]:
    if (chaos := plan.chaos) is None:
        return
    for number, step in enumerate(plan.steps):
        if step.when and (step.nodes or step.nodes_from) and step.at < chaos.until:
            last = min(step.when.deadline(step.at, plan.seconds) + step.when.delay, chaos.until)
            if last - max(step.at, chaos.start) > (chaos.until - chaos.start) / 2:
                yield (
                    f"{step_place(number, step.label)} may begin at any time from {step.at:g} to "
                    f"{last:g} s, so [chaos] neither kills nor pauses the nodes that it needs during "
                    "that time. Give it a later at, or a shorter when.within"
                )
