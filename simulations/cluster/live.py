"""The live table and final summary of an experiment."""

from __future__ import annotations

from typing import TYPE_CHECKING

from simulations.cluster.record import figures
from simulations.cluster.report import compared, sections, until_right, verdict
from simulations.reports.tables import text_table
from simulations.reports.units import number

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from simulations.campaign.plan import Plan
    from simulations.cluster.compare import Comparison
    from simulations.cluster.experiment import Row
    from simulations.cluster.record import Record

__all__ = ["comparison_lines", "live_table", "record_lines"]


def live_table(plan: Plan, say: Callable[[str], None]) -> Callable[[Row], None]:
    """Announce the plan and return a function that prints one table row.

    Times count from the start of the plan, so rows printed during startup have none.
    """
    say(
        f"{plan.name}: starting {plan.nodes} agents, then {len(plan.steps)} steps in {plan.seconds:g} s"
    )
    head = f"{'second':>7} {'running':>8} {'paused':>7} {'views right':>12} {'events':>7} {'seen':>6}  step"
    shown = False

    def on_progress(row: Row) -> None:
        nonlocal shown
        if not shown:
            say(head)
            shown = True
        right = f"{row.right_views}/{row.running}"
        at = "before" if row.at is None else f"{row.at:.1f}"
        say(
            f"{at:>7} {row.running:8} {row.paused:7} {right:>12} {row.fired:7} {row.arrived:6}"
            f"  {row.what}".rstrip()
        )

    return on_progress


def record_lines(record: Record) -> Iterator[str]:
    """Yield the text summary of a run on processes."""
    if record.deeds:
        yield ""
        rows = [
            (f"{deed.at:.1f}", deed.what, _names(deed.whom), until_right(deed, took))
            for deed, took in record.recoveries()
        ]
        yield from text_table(("second", "step", "nodes", "until all nodes were right, s"), rows)
    for section in sections({**figures([record]), **record.facts}):
        yield ""
        measured = [(text, number(value)) for text, (value,) in section.rows]
        yield from text_table((section.title, section.unit), measured)
    yield ""
    for problem in record.problems:
        yield f"PROBLEM: {problem}"
    yield (
        "Every node showed exactly the running nodes alive in the end."
        if record.settled()
        else "Some node did NOT show exactly the running nodes alive in the end."
    )


def comparison_lines(comparison: Comparison) -> Iterator[str]:
    """Yield the text summary of a comparison."""
    for section, differences in compared(comparison):
        yield ""
        both = [
            (text, *(number(value) for value in values), apart)
            for (text, values), apart in zip(section.rows, differences, strict=True)
        ]
        head = f"agents, {section.unit}", f"simulated, {section.unit}", "simulated beside agents"
        yield from text_table((section.title, *head), both)
    yield ""
    yield verdict(comparison)
    for problem in comparison.problems:
        yield f"PROBLEM: {problem}"
    yield "Overheads that affect the agents but not the simulator:"
    for reason in comparison.reasons():
        yield f"* {reason}"


def _names(names: tuple[str, ...]) -> str:
    return ", ".join(names) if len(names) <= 4 else f"{len(names)} nodes"
