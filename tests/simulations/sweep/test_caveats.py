"""A run warns where its figures do not mean what the axis of a plot says."""

import pytest

from simulations.sweep.run import run
from simulations.sweep.task import Task
from tests.support.sweeps import grid_of


def warnings_of(folder, steps, seed=1, **changes):
    [combination] = grid_of(folder, steps=steps, **changes).combinations
    return " ".join(run(Task(combination, seed)).warnings)


@pytest.mark.parametrize(("seconds", "is_cut_short"), [(3, False), (30, True)])
def test_a_fault_that_outlasts_the_plan_is_named(tmp_path, seconds, is_cut_short):
    steps = [{"at": 1, "do": "partition", "nodes": "first:1", "seconds": seconds}]

    assert ("cut the partition of steps[0] short" in warnings_of(tmp_path, steps)) == is_cut_short


@pytest.mark.parametrize(("rate", "needs_heal"), [(0.01, False), (1, True)])
def test_an_event_that_needed_the_final_heal_is_named(tmp_path, rate, needs_heal):
    steps = [{"at": 0.5, "do": "loss", "rate": rate}, {"at": 1, "do": "fire", "nodes": "first:1"}]

    assert ("event_all_s includes time after the end" in warnings_of(tmp_path, steps)) == needs_heal


@pytest.mark.parametrize(("protocol", "relapses"), [("swim", True), ("ours", False)])
def test_an_agreement_that_does_not_hold_is_named(tmp_path, protocol, relapses):
    """The suspicions from a short partition run out after its end."""
    steps = [{"at": 2, "do": "partition", "nodes": "first:4", "seconds": 5}]
    plan = {"nodes": 12, "seconds": 30, "protocol": protocol, "settings": {}}

    warnings = warnings_of(tmp_path, steps, seed=5, **plan)

    assert ("agreed and then disagreed again" in warnings) == relapses
