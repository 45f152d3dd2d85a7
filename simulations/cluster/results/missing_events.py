"""Name the events that the pool still owed when a run ended, and say why where the record shows it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.cluster.results.agreement import settled
from simulations.cluster.results.reach import listed, owed_events
from simulations.local.agent import ALIVE
from simulations.reports.text import shortened

if TYPE_CHECKING:
    from simulations.cluster.results.record import Record
    from simulations.plans.plan import Plan

__all__ = ["ONLY_EXPECT", "missing_event", "missing_event_warnings"]

ONLY_EXPECT = 'To fail the run on a missing event, add an "expect" step with "event".'
"""Without whole agents, a missing event fails no check by itself."""
NAME_LENGTH = 30
"""Characters of an event's name."""


def missing_event(record: Record) -> str:
    """Name the first missing event in a clause, or return an empty string."""
    owed = _owed(record)
    if not owed:
        return ""
    key, nodes = next(iter(owed.items()))
    event = record.events[key]
    name = shortened(event.name, NAME_LENGTH)
    others = f" (1 of {len(owed)} such events)" if len(owed) > 1 else ""
    return f"the event {name} of second {event.at:.1f} never reached {listed(nodes)}{others}"


def missing_event_warnings(plan: Plan, record: Record) -> list[str]:
    """Return a warning if an event is missing. The run's own problem does not tell it from a wrong view."""
    owed = _owed(record)
    if not owed:
        return []
    views = "The views were right in the end, but" if settled(record) else "Besides a wrong view,"
    sentences = [f"{views} {missing_event(record)}."]
    key, nodes = next(iter(owed.items()))
    fired = record.events[key].at
    if new := [name for name in nodes if _joined_as_new_after(plan, record, name, fired)]:
        sentences.append(
            f"{listed(new)} started without memory and joined only after it. "
            "Such a node skips older events."
        )
    if not record.has_agents:
        sentences.append(ONLY_EXPECT)
    return [" ".join(sentences)]


def _owed(record: Record) -> dict[str, list[str]]:
    """Return the missing deliveries, unless the run ended without waiting for them."""
    return {} if record.stopped or record.workload is not None else owed_events(record)


def _joined_as_new_after(plan: Plan, record: Record, name: str, second: float) -> bool:
    """Whether the node's last process started without a snapshot, and saw nobody until `second`."""
    began = record.lives[name][-1].began
    if not began:
        return False
    restarts = [deed for deed in record.deeds if deed.what == "restart" and name in deed.whom]
    last = max(restarts, key=lambda deed: deed.at, default=None)
    if last and last.step is not None and plan.steps[last.step].with_memory:
        return False
    return not any(
        began <= at < second and by == name and about != name and status == ALIVE
        for at, by, about, status in record.changes
    )
