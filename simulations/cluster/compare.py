"""Run one plan on real processes and in the simulator, and compare the figures.

The exit status depends only on the delays at the nodes that ran to the end. If those differ from
the delays at all nodes, the report shows both.
"""

lazy from collections.abc import Callable

from simulations.cluster.experiment import run_processes
from simulations.cluster.results.comparison import Comparison
from simulations.cluster.results.record import ONE_WAY
from simulations.cluster.virtual import run_virtual
from simulations.cluster.virtual_limits import check_virtual
lazy from simulations.cluster.results.live import Row
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan

__all__ = ["compare_with_virtual"]

IDLE = 15.0
"""Seconds before the plan starts, during which probes measure the latency between processes."""


def compare_with_virtual(
    plan: Plan,
    seeds: int,
    on_progress: Callable[[Row], None],
    save: Callable[[Record], None],
    done: Callable[[int], None],
) -> Comparison:
    """Run a plan once on processes, then `seeds` times in virtual time.

    `save` receives the real run before the virtual runs start. `done` receives the number of
    finished virtual runs. See `run_processes` for `on_progress` and for further errors.

    Raises:
        PlanError: virtual time does not support the plan. Nothing was started.
        NotReachedError: the simulated nodes did not form a cluster.
    """
    check_virtual(plan)
    real = run_processes(plan, on_progress, idle=IDLE)
    real.end_faults(plan.seconds)
    save(real)
    way = real.facts[ONE_WAY]
    virtual = []
    for seed in range(1, seeds + 1):
        virtual.append(run_virtual(plan, seed, one_way=way))
        done(len(virtual))
    return Comparison(plan, real, virtual)
