"""Medians and intervals, and what the tables make of them."""

import csv
import json
from math import comb, inf
from random import Random

import pytest

from simulations.reports.page import html
from simulations.sweep.summary import rank, summarise
from simulations.sweep.tables import runs_table, summary_table
from simulations.sweep.task import Outcome
from simulations.sweep.words import report_lines, terminal_lines
from tests.support.sweeps import results_of


def timed(seconds, waited=9.0, **others):
    figures = {"kill_all_s": seconds, "kill_all_s_at_least": min(seconds, waited), "busy": 0}
    return Outcome("passed", figures | others)


def summary_of(values, waited=100.0):
    return summarise(values, [waited if value == inf else value for value in values], 0)


@pytest.mark.parametrize("runs", [1, 5, 6, 9, 20, 101])
def test_the_rank_is_the_last_that_misses_the_median_in_at_most_5_percent(runs):
    def misses(k):
        return 2 * sum(comb(runs, below) for below in range(k)) / 2**runs

    assert misses(rank(runs)) <= 0.05 < misses(rank(runs) + 1)


def test_twenty_runs_give_the_6th_and_the_15th_and_five_give_no_interval():
    values = Random(1).sample(range(1, 21), 20)

    twenty, five = summary_of(values), summary_of(values[:5])

    assert (twenty.median, twenty.low, twenty.high) == (10.5, 6, 15)
    assert (five.low, five.high, five.mean_low, five.mean_high) == (None,) * 4


def test_the_interval_of_the_mean_is_students_and_never_negative():
    spread, rare = summary_of([11, 12, 13, 14, 15, 16]), summary_of([0, 0, 0, 0, 0, 6])

    assert (spread.mean_low, spread.mean_high) == pytest.approx((11.537, 15.463), abs=0.005)
    assert (rare.median, rare.mean, rare.mean_low) == (0, 1, 0)


def test_never_raises_the_median_and_leaves_no_mean():
    summary = summary_of([*range(1, 14), *[inf] * 7])

    assert (summary.never, summary.median, summary.median_at_least) == (7, 10.5, 10.5)
    assert (summary.low, summary.high, summary.mean, summary.mean_low) == (6, inf, inf, None)


def test_a_median_or_bound_that_was_not_reached_is_infinite():
    summary = summary_of([1, 2, *[inf] * 18], waited=7)

    assert (summary.median, summary.low, summary.high) == (inf, inf, inf)
    assert summary.median_at_least == 7


def test_a_short_wait_lowers_only_the_lower_bounds():
    summary = summary_of([4, 5, 6, 7, inf, inf], waited=1)

    assert (summary.median, summary.median_at_least, summary.low) == (6.5, 4.5, 1)


def test_the_terminal_says_at_least_and_counts_never_and_busy(tmp_path):
    def outcome_of(task):
        is_never = task.seed <= task.combination.values["nodes"] - 2
        return timed(
            inf if is_never else task.seed, busy=task.seed == 1, false_alarms=task.seed // 6
        )

    lines = list(terminal_lines(results_of(tmp_path, outcome_of, "nodes=3,7", seeds=6)))

    assert [" ".join(line.split()) for line in lines[1:4]] == [
        "nodes runs kill_all_s false_alarms",
        "3 6 (1 busy) 4.5 s (2 to never; 1 never) 0.167 (0 to 0.595)",
        "7 6 (1 busy) at least 9 s (5 never) 0.167 (0 to 0.595)",
    ]


def test_the_terminal_says_when_only_some_runs_have_a_figure(tmp_path):
    def outcome_of(task):
        return timed(2.0) if task.seed == 1 else Outcome("passed", {"kill_all_s": None})

    lines = list(terminal_lines(results_of(tmp_path, outcome_of, seeds=3)))

    assert " ".join(lines[2].split()) == "virtual 3 2 s (from 1 run)"


def test_an_unmeasured_run_is_named_and_enters_no_statistic(tmp_path):
    def outcome_of(task):
        return Outcome("unmeasured", problem="no agent started") if task.seed == 2 else timed(3.0)

    results = results_of(tmp_path, outcome_of, seeds=3)

    line, share = summary_table(results).rows
    assert (share["figure"], share["runs"], share["unmeasured"]) == ("passed", 2, 1)
    assert (line["runs"], line["never"], line["unmeasured"]) == (2, 0, 1)
    assert "seed 2: no agent started" in "\n".join(report_lines(results, "", [], ""))


@pytest.mark.parametrize(("delay", "warns"), [(0.019, False), (0.021, True)])
def test_an_event_that_mostly_measures_the_machine_gets_a_warning(tmp_path, delay, warns):
    event = timed(1.0, event_all_s=0.1, event_all_s_at_least=0.1, api_delay_s=delay)

    warnings = list(results_of(tmp_path, lambda _: event, on=["processes"]).warnings())

    assert any("measures the machine" in warning for warning in warnings) == warns


def test_text_is_no_formula_in_a_spreadsheet_and_numbers_stay_numbers(tmp_path):
    texts = ["=1+1", "+1", "-1", "@a", " =a", "\t=a", "a\n=b", "a,b"]
    vary = f"steps[1].payload={json.dumps(texts)[1:-1]}"
    outcome = Outcome("failed", timed(inf, write_gap_s=-0.5).figures, problem="=cmd()")

    content = runs_table(results_of(tmp_path, lambda _: outcome, vary)).csv().decode()

    rows = list(csv.DictReader(content.splitlines()))
    assert [row["steps[1].payload"] for row in rows] == [
        "'=1+1", "'+1", "'-1", "'@a", "' =a", r"\t=a", r"a\n=b", "a,b",
    ]  # fmt: skip
    cells = [rows[0][name] for name in ("problem", "write_gap_s", "kill_all_s", "event_all_s")]
    assert cells == ["'=cmd()", "-0.5", "inf", ""]


def test_text_is_no_markup_in_the_report_and_no_escape_in_the_terminal(tmp_path):
    text = "<script>*a* | [b](./c) \x1b[31m"
    outcome = Outcome("failed", timed(1.0).figures, problem=text, warnings=[text])
    vary = f"steps[1].payload={json.dumps(text)}"
    results = results_of(tmp_path, lambda _: outcome, vary, name=text)

    page = html(list(report_lines(results, f"`{text}", [], "")), {})

    assert r"<td>&lt;script&gt;*a* | [b](./c) \x1b[31m</td>" in page
    assert [tag for tag in ("<script", "<em>a", "<a ", "\x1b") if tag in page] == []
    assert all(line.isprintable() for line in terminal_lines(results))


def test_the_report_hides_the_variables_of_programs(tmp_path):
    programs = [{"name": "app", "command": ["true"], "env": {"TOKEN": "hunter2"}}]
    results = results_of(tmp_path, lambda _: timed(1.0), on=["processes"], programs=programs)

    report = "\n".join(report_lines(results, "", [], ""))

    assert "crash" in report
    assert "hunter2" not in report
