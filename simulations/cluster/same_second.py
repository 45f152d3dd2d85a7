"""Tells which event an ``expect`` is about, if a plan fires one name several times.

An ``expect`` without a ``payload`` means the ``fire`` of that name with the same ``at``, if there is one
and it is for the node. Otherwise any event of that name meets it. So if a plan fires ``deploy`` at seconds
1 and 5, the first event does not meet an expectation of second 5, but it meets one of second 6. A later
event meets both, because it may have superseded the one that is meant.

Steps that wait begin together only if their ``when`` is equal too, so that must also match.
"""

from dataclasses import replace
from itertools import chain, takewhile
lazy from collections.abc import Collection

lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan, Step
lazy from simulations.plans.steps import When

__all__ = ["SameSecond"]


class SameSecond:
    """The ``fire`` steps of a plan, and the events that they have fired so far."""

    def __init__(self, plan: Plan, record: Record) -> None:
        self._plan = plan
        self._record = record
        self._fires: dict[tuple[str, float, When | None], list[int]] = {}
        for number, step in enumerate(plan.steps):
            if step.do == "fire":
                self._fires.setdefault(_key(step.name, step), []).append(number)

    def fires_of(self, number: int) -> list[int]:
        """Return the indexes of the ``fire`` steps that the expectation with this index can mean."""
        step = self._plan.steps[number]
        return [] if step.payload else self._fires.get(_key(step.event, step), [])

    def has_arrived(self, fires: Collection[int], node: str) -> bool:
        """Whether an event of one of these steps has reached a node, or a later one of their name."""
        by_step = self._record.events_by_step
        own = [events for fire in fires if (events := by_step.get(fire))]
        if not own:
            return False
        first = min((events[0] for events in own), key=lambda event: event.at)
        later = takewhile(lambda event: event.at > first.at, reversed(self._record.events.values()))
        return any(node in one.arrived for one in chain(*own, later) if one.name == first.name)


def _key(name: str, step: Step) -> tuple[str, float, When | None]:
    """``within`` is left out, because it does not change when a step begins."""
    return name, step.at, step.when and replace(step.when, within=None)
