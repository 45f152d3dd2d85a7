"""The columns of labelled steps, and the names of medians over several steps."""

import json
from html import escape
from math import inf
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.reports.estimate_plot import images_of
from simulations.reports.page import html
from simulations.sweep.charts import Arrangement
from simulations.sweep.reading import Reading
from simulations.sweep.results import Results
from simulations.sweep.run import run
from simulations.sweep.tables import as_json, runs_table, summary_table
from simulations.sweep.task import Outcome
from simulations.sweep.words import report_lines, terminal_lines
from tests.support.sweeps import grid_of, results_of, rows_in, write_plan

pytestmark = pytest.mark.slow

CALM = {"at": 0.1, "do": "fire", "nodes": "node-000", "label": "calm"}
LINK = {"at": 0.5, "do": "delay", "nodes": "last:1", "delay": 0.03, "seconds": 1, "label": "link"}
FAR = {"at": 1, "do": "fire", "nodes": "node-000", "label": "far"}
CRASH = {"at": 1, "do": "kill", "nodes": "last:2", "label": "crash"}
SEEN = {"at": 1, "do": "expect", "nodes": "all", "failed": "dead:2", "within": 9, "label": "seen"}
ODD = ["a", "A", "a_s", "a_s_at_least", "a ", "a/../b", "=1+1", 'a,"b"|`c`', "<b>](x) $\\é$ *d*"]


def swept(folder, *vary, **changes):
    grid = grid_of(folder, *vary, **{"joined": True, **changes})
    return Results(grid, run)


def plot_of(results, name):
    (figure,) = (figure for figure in results.figures() if figure.name == name)
    return Arrangement(results.grid).plot(Reading(figure, results), results)


def test_a_fire_takes_as_long_as_its_link_even_if_a_baseline_shifts_the_steps(tmp_path):
    results = swept(tmp_path, "steps.link.delay=0,0.03,0.06", seconds=2, steps=[CALM, LINK, FAR])

    rows = runs_table(results).rows

    assert [row["step_far_s"] for row in rows] == pytest.approx([0, 0.03, 0.06], abs=0.003)
    assert all(0 < row["step_calm_s"] < 0.003 for row in rows)
    assert rows[2]["event_all_s"] == pytest.approx(0.03, abs=0.003)
    assert list(rows[0])[-5:-2] == ["wan_kill_all_s_at_least", "step_calm_s", "step_far_s"]


def test_a_kill_lasts_until_its_last_victim_is_noticed_as_an_expectation_finds_too(tmp_path):
    [row] = runs_table(swept(tmp_path, nodes=5, steps=[CRASH, SEEN])).rows

    assert row["step_crash_s"] == pytest.approx(row["step_seen_s"])
    assert row["step_crash_s"] > row["kill_all_s"]


def test_the_kill_of_a_whole_datacenter_lasts_until_the_wan_pool_has_noticed(tmp_path):
    lost = {"nodes": "dc:west", "machine": True}
    seen = {"pool": "wan", "failed": "dc:west", "within": 60}
    plan = {
        "datacenters": {"east": 1, "west": 1},
        "seconds": 2,
        "steps": [CRASH | lost, SEEN | seen],
    }
    (path := tmp_path / "plan.json").write_text(json.dumps(plan))

    main(["sweep", str(path), f"--out={tmp_path}", "--seeds=1", "--no-plots"])

    [row] = rows_in(tmp_path / "runs.csv")
    assert float(row["step_crash_s"]) == pytest.approx(float(row["step_seen_s"]), abs=0.1)


def test_steps_that_never_completed_have_no_time(tmp_path):
    steps = [
        CRASH,
        SEEN | {"within": 0.05},
        {"at": 0.8, "do": "partition", "nodes": "last:2", "seconds": 0.25},
        {"at": 0.9, "do": "fire", "nodes": "node-003", "label": "lost"},
        {"at": 1.1, "do": "restart", "nodes": "dead:2"},
    ]

    results = swept(tmp_path, nodes=4, steps=steps)

    names = ["step_crash_s", "step_seen_s", "step_lost_s"]
    [row] = runs_table(results).rows
    assert [row[name] for name in row if name.startswith("step_")] == [inf] * 3
    lines = [line for line in summary_table(results).rows if line["figure"] in names]
    assert [(one["never"], one["median"], one["median_at_least"]) for one in lines] == [
        (1, inf, inf)
    ] * 3
    assert "virtual 1 (1 failed) never (1 of 1) never (1 of 1) never (1 of 1)" in [
        " ".join(line.split()) for line in terminal_lines(results)
    ]
    assert set(names) <= set(as_json(results)["figures"])


@pytest.mark.parametrize("vary", ["nodes=3,4", "nodes=4"])
def test_a_plot_counts_a_step_that_never_completed_and_gives_it_no_place(tmp_path, vary):
    def outcome_of(task):
        seconds = inf if task.combination.values["nodes"] == 4 else 2.0
        return Outcome("passed", {"step_crash_s": seconds, "busy": 0})

    plot = plot_of(results_of(tmp_path, outcome_of, vary), "step_crash_s")

    assert [(one.value, one.never) for one in plot.points()][-1] == (inf, 1)
    assert plot.value_axis()[2] < 3
    assert b"never" in images_of(plot)["svg"]


def test_a_median_over_several_steps_is_named_and_a_single_step_is_not(tmp_path):
    results = swept(tmp_path, nodes=4, steps=[CALM, FAR, CRASH | {"at": 2, "nodes": "last:1"}])

    terminal = "\n".join(terminal_lines(results))
    title = "Time until an event reached all nodes (median of 2 events in each run)"
    counts = {row["figure"]: row["median_of"] for row in summary_table(results).rows}
    assert "event_all_s (median of 2 events)" in terminal
    assert "kill_all_s (" not in terminal
    assert title in "\n".join(report_lines(results, "", [], ""))
    assert plot_of(results, "event_all_s").title == title
    assert [counts[name] for name in ("event_all_s", "kill_all_s", "step_far_s")] == [2, None, None]


def test_odd_labels_stay_distinct_and_stay_text(tmp_path):
    figures = {f"step_{label}_s": float(number) for number, label in enumerate(ODD, 1)}
    steps = [FAR | {"label": label} for label in ODD]
    results = results_of(tmp_path, lambda _: Outcome("passed", figures | {"busy": 0}), steps=steps)

    (tmp_path / "runs.csv").write_bytes(runs_table(results).csv())
    files = [f"{figure.file}.png" for figure in results.figures()]

    [row] = rows_in(tmp_path / "runs.csv")
    assert {name: float(row[name]) for name in figures} == figures
    assert len({file.lower() for file in files}) == len(ODD)
    assert all(Path(file).name == file for file in files)
    for drawn in ([], files):
        page = html(list(report_lines(results, "", drawn, "")), dict.fromkeys(drawn, b""))
        assert all(f"<code>{escape(name)}</code>" in page for name in figures)
        assert page.count("<img") == len(drawn)
        assert [tag for tag in ("<b>", "<em>d", 'href="x') if tag in page] == []
    assert all(name in "\n".join(terminal_lines(results)) for name in figures)


def test_the_runs_of_a_release_without_these_columns_are_kept_and_done_again(tmp_path):
    plan = write_plan(tmp_path, joined=True, steps=[CALM])
    journal = tmp_path / ".gossip-sweep" / "runs.jsonl"
    journal.parent.mkdir()
    old = {"status": "passed", "figures": {"busy": 0}, "problem": "", "warnings": [], "host": ""}
    journal.write_text(line := json.dumps([f"{'0' * 24}-1", old]))

    assert main(["sweep", plan, f"--out={tmp_path}", "--seeds=1", "--no-plots"]) == 0

    [row] = rows_in(tmp_path / "runs.csv")
    assert row["step_calm_s"] == row["event_all_s"] != ""
    assert journal.read_text().startswith(line)
