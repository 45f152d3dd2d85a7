"""Decide which nodes an ``expect`` or ``run`` step covers. All three engines ask here.

A node that the step names is covered even if it has not started. Dropping it would let a false claim
about it pass. Any other selection that is too small only warns, because right plans have those:
no selector means "all stopped nodes", so people write a count that may be too high.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.plans.active import shortfall
from simulations.plans.steps import names_in

if TYPE_CHECKING:
    from simulations.cluster.results.record import Record
    from simulations.plans.plan import Plan, Step

__all__ = ["Coverage"]


class Coverage:
    """The selections of the step with the index `number`. Warnings go to `record`."""

    def __init__(self, plan: Plan, record: Record, number: int, step: Step) -> None:
        self._plan = plan
        self._record = record
        self._number = number
        self._step = step

    def of(self, selector: str, found: list[str]) -> list[str]:
        """Return the nodes of a selector that has `found` these among the started ones."""
        step = self._step
        if self._plan.allow_no_effect:
            return found
        named = names_in(selector)
        if named and not step.command:  # a command needs the node's machine now
            return list(dict.fromkeys(named))
        if found and (why := shortfall(selector, found)):  # with none, the step fails
            name = f"{step.display_name(self._number)} ({step.do} at {step.at:g} s)"
            warning = f"{name} covers too few nodes: {why}."
            if warning not in self._record.warnings:  # two fields can have the same selector
                self._record.warnings.append(warning)
        return found
