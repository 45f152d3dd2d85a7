"""Which key goes where in a plot, and that its labels can be read."""

from itertools import combinations
from math import inf
from xml.etree import ElementTree as ET

import pytest

from simulations.cluster.results.samples import FIGURES
from simulations.reports.estimate_plot import figure_of, images_of
from simulations.reports.estimates import spacing_of
from simulations.sweep.charts import Arrangement
from simulations.sweep.reading import Reading
from simulations.sweep.task import Outcome
from tests.support.sweeps import grid_of, results_of

pytestmark = pytest.mark.slow

BOTH = ("virtual", "processes")


def outcome_of(task):
    """Real runs are busy and a hundred times slower. Larger pools have more runs with "never"."""
    is_real = task.combination.on == "processes"
    seconds = task.seed * (0.1 if is_real else 0.001)
    is_never = task.seed <= task.combination.values.get("nodes", 3) - 3
    figures = {"event_all_s": inf if is_never else seconds, "event_all_s_at_least": seconds}
    return Outcome("passed", figures | {"busy": int(is_real)})


def plot_of(folder, *vary, seeds=6, **options):
    results = results_of(folder, outcome_of, *vary, seeds=seeds, **options)
    return Arrangement(results.grid).plot(Reading(FIGURES["event_all_s"], results), results)


def test_numbers_run_along_the_axis_and_real_agents_stand_beside_virtual_time(tmp_path):
    plot = plot_of(tmp_path, "encrypted=false,true", "steps.lossy.rate=0,0.1", on=BOTH)

    assert (plot.key, plot.figure, plot.numbers) == ("Loss rate", "Time (ms)", [0, 0.1])
    assert [(one.label, one.colour, one.mark) for one in plot.panels[0].series] == [
        ("encrypted = false, virtual time", 0, 0),
        ("encrypted = false, real agents", 0, 1),
        ("encrypted = true, virtual time", 1, 0),
        ("encrypted = true, real agents", 1, 1),
    ]
    virtual, real = (one.points[0] for one in plot.panels[0].series[:2])
    assert (virtual.value, *virtual.interval, virtual.is_busy) == pytest.approx((3.5, 1, 6, False))
    assert (real.value, real.is_busy) == pytest.approx((350, True))
    assert plot.value_axis()[0] == "log"


def test_never_is_counted_and_a_median_that_depends_on_it_is_a_bound(tmp_path):
    points = list(plot_of(tmp_path, "nodes=3,9").points())

    assert [(one.never, one.is_bound) for one in points] == [(0, False), (6, True)]
    assert points[1].interval is None


def test_without_a_key_each_driver_has_a_row_with_its_runs(tmp_path):
    plot = plot_of(tmp_path, on=BOTH)

    assert (plot.ticks, plot.numbers) == (["virtual time", "real agents"], None)
    assert [len(point.dots) for point in plot.points()] == [6, 6]


def test_a_third_key_gets_panels_and_a_single_value_goes_into_the_note(tmp_path):
    plot = plot_of(tmp_path, "steps.crash.at=1s,2s", "plain=0,1", "seconds=5,6", "nodes=4", seeds=2)

    assert plot.numbers == [1, 2]
    assert [panel.title for panel in plot.panels] == [
        "duration of the plan = 5 s",
        "duration of the plan = 6 s",
    ]
    assert plot.note.startswith("Median of 2 runs in virtual time. Plan: small, 4 nodes.")


def test_a_plot_that_nobody_could_read_is_declined_with_the_reason(tmp_path):
    grid = grid_of(tmp_path, "plain=0,1", f"nodes={','.join(map(str, range(3, 20)))}")

    assert "at most 16 values" in Arrangement(grid).obstacle


@pytest.mark.parametrize(
    ("numbers", "scale"),
    [
        (range(10, 101, 10), "linear"),
        ([10, 100, 1000], "log"),
        ([0, 0.1, 0.3], "linear"),
        ([0, 0.001, 0.01, 0.1], "even"),
    ],
)
def test_the_axis_keeps_the_values_apart(numbers, scale):
    assert spacing_of(list(numbers))[0] == scale


@pytest.mark.parametrize("vary", ["steps[1].payload=$a_$,<b>&amp;", "nodes=3,4"])
def test_text_stays_text_in_both_formats(tmp_path, vary):
    name = r"$\nosuch$ <script>"

    images = images_of(plot_of(tmp_path, vary, name=name))

    texts = [text.strip() for text in ET.fromstring(images["svg"]).itertext()]  # noqa: S314 - ours
    assert any(name in text for text in texts)
    assert set(vary.partition("=")[2].split(",")) <= set(texts)
    assert images["png"].startswith(b"\x89PNG")


@pytest.mark.parametrize(
    "vary",
    [
        [f"nodes={','.join(map(str, range(3, 43)))}"],
        ["steps.lossy.rate=0,0.001,0.01,0.5", "nodes=4,8", "plain=0,1"],
        ["settings={probe_interval=1,probe_timeout=0.3,suspicion_mult=8},{}", "nodes=5"],
    ],
    ids=["many values", "three keys", "long words"],
)
def test_no_label_touches_another_or_leaves_the_picture(tmp_path, vary):
    figure = figure_of(plot_of(tmp_path, *vary, on=BOTH))

    texts = [*figure.texts, *figure.legends[0].get_texts()]
    for axes in figure.axes:
        low, high = sorted(axes.get_xlim())
        ticks = [one for one in axes.get_xticklabels() if low <= one.get_position()[0] <= high]
        texts += [*axes.texts, *ticks, axes.title, axes.xaxis.label, axes.yaxis.label]
    boxes = [
        (one, one.get_window_extent()) for one in texts if one.get_visible() and one.get_text()
    ]
    assert len(boxes) > 10
    assert [(a, b) for (a, one), (b, other) in combinations(boxes, 2) if one.overlaps(other)] == []
    inside = figure.bbox.contains
    assert [text for text, box in boxes if not (inside(*box.min) and inside(*box.max))] == []


def test_a_median_that_hides_missing_deliveries_is_marked(tmp_path):
    def outcome(task):
        missing = int(task.combination.values["nodes"] == 4 and task.seed == 1)
        figures = {"event_all_s": 1, "event_all_s_at_least": 1, "deliveries_missing": missing}
        return Outcome("passed", figures | {"busy": 0})

    results = results_of(tmp_path, outcome, "nodes=3,4", seeds=2)
    plot = Arrangement(results.grid).plot(Reading(FIGURES["event_all_s"], results), results)

    assert [point.lacks_deliveries for point in plot.points()] == [False, True]
    (legend,) = figure_of(plot).legends
    assert "deliveries are missing" in [text.get_text() for text in legend.get_texts()]
