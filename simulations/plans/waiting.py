"""The checks and the words for steps with ``when`` that need the whole plan."""

import shlex
from graphlib import CycleError, TopologicalSorter
lazy from collections.abc import Sequence

from simulations.plans.active import UNTIL_HEALED
from simulations.plans.steps import PlanError, step_place, suggestion
lazy from simulations.plans.steps import Step, When

__all__ = ["awaited_steps", "check_conditions", "condition_label", "condition_text"]

MAX_SHOWN = 8
"""Labels of a circle that its error lists."""


def awaited_steps(steps: Sequence[Step]) -> dict[str, int]:
    """Return the index of each step that an ``after`` names, by its label."""
    labels = {step.when.after for step in steps if step.when and step.when.after}
    return {step.label: number for number, step in enumerate(steps) if step.label in labels}


def condition_label(when: When) -> str:
    """Name a condition briefly, for a table."""
    if when.handler:
        return f"when handling {when.handler}"
    return f"after {when.after}" if when.after else f"when {shlex.join(when.command)}"


def condition_text(when: When) -> str:
    """Say what a step waits for, as in "a handler for deploy"."""
    if when.handler:
        return f"a handler for {when.handler}"
    if when.after:
        return f"the step {when.after!r} to be complete"
    return f"the command {shlex.join(when.command)} to succeed"


def check_conditions(steps: Sequence[Step], *, has_handlers: bool) -> None:
    """Raise PlanError for a condition that can never hold."""
    awaited = awaited_steps(steps)
    heals = any(step.do == "heal" for step in steps)
    order = TopologicalSorter[str]()
    for number, step in enumerate(steps):
        if step.when is None:
            continue
        where, label = f"{step_place(number, step.label)}.when", step.when.after
        if step.when.handler and not has_handlers:
            raise PlanError(f"{where}.handler needs a handler: add an agent_config to the plan")
        if not label:
            continue
        if label not in awaited:
            labels = [other.label for other in steps if other.label]
            hint = suggestion(label, labels, 'give the other step a label = "..."')
            raise PlanError(f"{where}.after {label!r} is the label of no step{hint}")
        other = steps[awaited[label]]
        if other.do in {*UNTIL_HEALED, "poison"} and not (other.seconds or heals):
            raise PlanError(
                f"{where}.after {label!r}: that {other.do} never ends; give it seconds, or add a heal step"
            )
        order.add(step.label, label)
    try:
        order.prepare()
    except CycleError as error:
        circle = [repr(label) for label in reversed(error.args[1])]
        shown = " waits for ".join(circle[:MAX_SHOWN]) + " and so on" * (len(circle) > MAX_SHOWN)
        raise PlanError(f"steps wait for each other in a circle: {shown}") from None
