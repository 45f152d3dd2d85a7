"""Run a plan on processes, and find out meanwhile whether the machine was too busy for it.

The summary warns if the probe's work usually took five times as long as on a free core, or if it
once waited for 0.5 s. The warning does not change the exit status. It is left out after a proven
loss: a write that was read and is gone.
"""

lazy from collections.abc import Callable

from simulations.local.lateness import Lateness
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["run_watched"]


def run_watched(plan: Plan, run: Callable[[Plan], Record]) -> tuple[Record, str]:
    """Return the finished record of `run`, and a warning if `Record.busy` is true."""
    with Lateness() as lateness:
        record = run(plan)
    warning = lateness.warning(record.epoch, record.length)
    record.busy = bool(warning)
    record.end_faults(min(plan.seconds, record.length))
    return record, warning
