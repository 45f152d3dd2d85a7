"""Why a run's figures may not mean what the axis of a plot says.

``run`` shows these facts in its table of steps, which a sweep does not have. The sentences hold no
measured numbers, so that the runs of a sweep share one warning.
"""

lazy from collections.abc import Iterator

from simulations.cluster.results.agreement import settled
from simulations.cluster.results.distortions import sweep_distortions
from simulations.cluster.results.missing_events import missing_events
from simulations.cluster.results.samples import Samples
from simulations.plans.active import CUTS
lazy from simulations.cluster.results.record import Deed, Record
lazy from simulations.plans.plan import Plan

__all__ = ["caveats"]

SLACK = 0.5
"""Seconds by which a step on real agents may end early or late."""


def caveats(plan: Plan, record: Record) -> Iterator[str]:
    """Yield a warning for each such reason."""
    samples = Samples(record)
    yield from sweep_distortions(plan, samples)
    if not record.must_agree and (not settled(record) or missing_events(plan, record)):
        yield "A view was wrong or an event was missing in the end, which does not fail this plan."
    until_the_end = [
        deed
        for deed in record.deeds
        if deed.is_fault and deed.until > deed.at and deed.until >= plan.seconds - SLACK
    ]
    for deed in until_the_end:
        if deed.step is not None and deed.at + plan.steps[deed.step].seconds > deed.until + SLACK:
            yield (
                f"The end of the plan cut the {deed.what} of steps[{deed.step}] short. "
                "Raise the plan's seconds."
            )
    for figure, reaches in (("kill_all_s", samples.kills), ("event_all_s", samples.events)):
        spans = [(one.at, one.at + one.until_all) for one in reaches if one.is_complete]
        if any(_ends_within(deed, *span) for deed in until_the_end for span in spans):
            yield (
                f"{figure} includes time after the end of the plan, which healed a fault. "
                "So it may depend on the plan's seconds."
            )
    if any(one.deed.what in CUTS and one.held is not None for one in samples.recoveries):
        yield (
            "After a partition, the nodes agreed and then disagreed again. "
            "partition_recovery_s counts only until the first agreement."
        )


def _ends_within(fault: Deed, start: float, end: float) -> bool:
    return start < fault.until < end
