"""How long a whole step took, and how the report and the timeline show it beside a program."""

from math import inf

import pytest

from simulations.cluster.results.completions import completions
from simulations.cluster.results.outcomes import ProgramRun, Verdict
from simulations.cluster.results.record import Record
from simulations.cluster.results.report import step_table
from simulations.cluster.results.story import lanes
from simulations.local.agent import FAILED
from simulations.reports.plots import figure_of

pytestmark = pytest.mark.slow


def beside_a_program():
    record = Record("processes")
    record.begin("abcd")
    record.length = 40.0
    record.runs = [ProgramRun("app", "a", 0.0)]
    return record


def burst(last_arrival):
    """Node a fires at 1 and 1.6 s. Node d gets the second event at `last_arrival`, if at all."""
    record = beside_a_program()
    record.did(1, 1, "fire", "a", 0)
    for key, at in (("first", 1.0), ("second", 1.6)):
        record.fired(key, "deploy", "a", at, 0)
        for name in "abc":
            record.arrived(key, name, at + 0.01)
    record.arrived("first", "d", 2.0)
    if last_arrival:
        record.arrived("second", "d", last_arrival)
    return record


@pytest.mark.parametrize(
    ("arrival", "seconds", "text"),
    [(29.5, 28.5, "all arrived after 28.5 s"), (None, inf, "not all arrived")],
)
def test_a_burst_lasts_from_its_first_fire_to_its_last_arrival(arrival, seconds, text):
    record = burst(arrival)

    assert completions(record) == {0: pytest.approx(seconds)}
    assert [step.whom for step in lanes(record, "").plan] == [text]


@pytest.mark.parametrize(
    ("last", "seconds", "text"),
    [(9.7, 8.7, "our agents agreed 8.70 s later"), (None, inf, "our agents did not agree")],
)
def test_a_kill_has_its_time_beside_a_program(last, seconds, text):
    record = beside_a_program()
    record.did(1, 1, "kill", "cd", 0)
    record.did(20, 20, "kill app", "a", 1)
    for victim in "cd":
        record.ended(victim, 1, "kill", 0)
        record.saw("a", victim, FAILED, 4)
    record.saw("b", "c", FAILED, 5)
    if last:
        record.saw("b", "d", FAILED, last)

    assert completions(record) == {0: pytest.approx(seconds)}
    assert [row[-1] for row in step_table(record, None)[1]] == [text, ""]


@pytest.mark.parametrize(
    ("until", "met", "seconds"), [(5, True, 4), (2, False, inf), (None, False, inf)]
)
def test_an_expectation_is_complete_once_every_node_has_met_it(until, met, seconds):
    record = beside_a_program()
    record.verdicts = [Verdict(0, "a", 1, 3, met=True), Verdict(0, "b", 1, until, met=met)]

    assert completions(record) == {0: seconds}


@pytest.mark.parametrize("has_program", [True, False])
def test_the_marks_of_events_cover_no_state(has_program):
    record = burst(29.5)
    record.runs = record.runs if has_program else []
    figure = figure_of(lanes(record, ""))
    figure.draw_without_rendering()

    axes = figure.axes[-1]
    bars = [bar.get_window_extent() for bar in axes.patches if bar.get_zorder()]
    (dots,) = (line for line in axes.lines if line.get_label() == "an event arrived")
    radius = (dots.get_markersize() / 2 + dots.get_markeredgewidth()) / 2 * figure.dpi / 72
    heights = {y for _, y in axes.transData.transform(dots.get_xydata())}
    assert len(heights) == 3
    assert not any(bar.y0 - radius < y < bar.y1 + radius for bar in bars for y in heights)
