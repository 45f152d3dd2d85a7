"""Decide what follows when a network fault has touched no packet. All three engines ask here.

The plan then claims to survive a fault that never happened, so its step fails.
"""

lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["note_idle"]


def note_idle(plan: Plan, record: Record, number: int) -> None:
    """Record that the fault of the step with this index has ended without touching a packet."""
    record.idle.add(number)
    step = plan.steps[number]
    if not (step.allow_no_packets or plan.allow_no_effect):
        record.step_failed(
            number,
            step,
            "it touched no packet, so it tested nothing. Make it longer or stronger, "
            "or add allow_no_packets = true to the step",
        )
