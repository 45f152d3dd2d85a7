"""From a sweep to the failing run: the share that passed, ``--set``, and the logs."""

import json
import re
import shlex
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.commands import cluster
from simulations.plans.plan import PlanError
from simulations.reports.page import html
from simulations.sweep import local, logs
from simulations.sweep.charts import Arrangement
from simulations.sweep.edits import edited, place_of
from simulations.sweep.reading import Reading
from simulations.sweep.results import SHARE
from simulations.sweep.summary import summarise_share
from simulations.sweep.task import Outcome
from simulations.sweep.values import parse_set, set_option
from simulations.sweep.words import report_lines
from tests.support.sweeps import PLAN, results_of, rows_in, write_plan

SEEN = {"at": 1, "do": "expect", "label": "seen", "nodes": "first:1", "failed": "dead:1"}
OUT = Path("out")


@pytest.fixture(autouse=True)
def in_a_folder_with_a_plan(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_plan(tmp_path, steps=[*PLAN["steps"], SEEN | {"within": 3}])


def sweep(*options):
    return main(["sweep", "plan.json", "--out=out", "--jobs=1", "--no-plots", *options])


def more_failures_with_more_nodes(task):
    if task.seed <= task.combination.values["nodes"] - 3:
        return Outcome("failed", {"false_alarms": 1, "busy": 0}, problem="it was too late")
    return Outcome("passed", {"false_alarms": 1, "step_crash_s": 1.0, "busy": 0})


# The report


def test_the_report_opens_with_the_shares_and_the_commands_of_the_failed_runs():
    results = results_of(Path(), more_failures_with_more_nodes, "nodes=3,5", seeds=8)

    page = html(list(report_lines(results, "", ["passed.png"], "")), {"passed.png": b""})

    text = " ".join(re.sub("<.*?>", " ", page).split())
    assert re.findall("<h2>(?:<code>)?(.*?)<", page)[:4] == [
        "Runs that passed", "Runs that did not pass", "step_crash_s", "false_alarms",
    ]  # fmt: skip
    assert "3 8 of 8 100 % 67.6 to 100 5 6 of 8 75 % 40.9 to 92.9" in text
    assert (
        "gossip simulate run plan.json --set nodes=5 --seed 1 it was too late The same with --seed 2."
        in text
    )
    assert page.index("<img") < page.index("Runs that did not pass")


@pytest.mark.parametrize(
    ("passed", "ends"), [(0, (0, 0.2775)), (5, (0.2366, 0.7634)), (10, (0.7225, 1))]
)
def test_a_share_has_wilsons_interval(passed, ends):
    summary = summarise_share(passed, 10, 0)

    assert (summary.mean_low, summary.mean_high) == pytest.approx(ends, abs=1e-4)


def test_the_plot_of_the_shares_spans_all_shares_even_if_no_run_passed():
    results = results_of(Path(), more_failures_with_more_nodes, "nodes=5,6", seeds=2)

    plot = Arrangement(results.grid).plot(Reading(SHARE, results), results)

    assert [point.value for point in plot.points()] == [0, 0]
    assert plot.value_axis() == ("linear", 0, 104)


@pytest.mark.parametrize(("do", "is_shown"), [("pause", True), ("partition", False)])
def test_healthy_nodes_called_failed_mean_nothing_in_a_partition(do, is_shown):
    outcome = Outcome("passed", {"healthy_called_failed": 2, "busy": 0})
    steps = [{"at": 1, "do": do, "nodes": "last:1", "seconds": 2}]

    results = results_of(Path(), lambda _: outcome, steps=steps)

    assert bool(results.shown_figures()) == is_shown
    assert [figure.name for figure in results.figures()] == ["healthy_called_failed"]


# --set


def test_the_printed_command_repeats_the_failed_row(capsys):
    assert (
        sweep(
            "--seeds=1", "--seed=4", "--vary=steps.seen.within=10ms,3", "--vary=steps.lossy.rate=0"
        )
        == 0
    )
    failed, passed = rows_in(OUT / "runs.csv")
    assert f"  {failed['again']}\n" in capsys.readouterr().out

    assert main([*shlex.split(failed["again"])[2:], "--json"]) == 1

    report = json.loads(capsys.readouterr().out)
    assert (report["seed"], report["failures"][0]) == (4, failed["problem"])
    assert report["figures"]["kill noticed by all, s"] == pytest.approx(float(failed["kill_all_s"]))
    assert report["results"][0]["replay"] == failed["again"]
    assert passed["again"] == ""


@pytest.mark.parametrize("command", ["cluster", "compare"])
def test_the_commands_on_processes_take_set_and_repeat_it(command, monkeypatch):
    plans = []

    def note(options, plan):
        plans.append(plan)
        assert "--set steps.lossy.rate=10%" in cluster._again(command, options, plan)  # noqa: SLF001 - no agents
        return 0

    monkeypatch.setattr(cluster, f"_{command}", note)

    assert main([command, "plan.json", "--set=steps.lossy.rate=10%", "--set=nodes=4"]) == 0

    assert [(plan.nodes, plan.steps[0].rate) for plan in plans] == [(4, 0.1)]


@pytest.mark.parametrize(
    "value", [5, 0.1, True, "5", "true", "", " a", "a,b", "a=b", "it's\n", "250ms", ["a", "b"], {}]
)
def test_every_value_of_a_sweep_survives_set(value):
    key = "steps.v1.2 = new.payload"

    found = parse_set([set_option(key, value)])

    assert (found, type(found[key])) == ({key: value}, type(value))


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--set=nodes", "--set 'nodes' is not KEY=VALUE"),
        ("--set=nodes=3,4", "takes one"),
        ("--set=nodes=3..4", "--set nodes: write one value"),
        ("--set=nodes=3 --set=nodes=4", "--set has nodes twice"),
        ("--set=nodes=3 --nodes=4", "contradicts"),
        ("--set=steps.crsh.at=2", "did you mean 'crash'"),
        ("--set=steps.crash.at=soon", "with steps.crash.at=soon: "),
    ],
)
def test_a_bad_set_is_refused(options, said, capsys):
    assert main(["run", "plan.json", *options.split()]) == 2

    assert said in capsys.readouterr().err


def test_a_key_reaches_into_the_when_of_a_step_unless_a_label_ends_so():
    table = {"steps": [{"label": "a.b"}, {"label": "c.when"}]}

    assert place_of("steps.a.b.when.delay", table) == ("steps", 0, "when", "delay")
    assert place_of("steps[1].when.delay", table) == ("steps", 1, "when", "delay")
    assert place_of("steps.a.b.when", table) == ("steps", 0, "when")
    assert place_of("steps.c.when.delay", table) == ("steps", 1, "delay")
    with pytest.raises(PlanError, match="when is not a table"):
        edited(table, {"steps[0].when.delay": 1, "steps[0].when": 5})


# Logs


def test_the_logs_of_the_first_failures_stay_for_as_long_as_their_rows(monkeypatch):
    def run(task):
        return Outcome("failed", {"busy": 0}, logs={"node-000.log": f"log of {task.seed}"})

    def kept():
        return sorted(file.read_text() for file in OUT.glob("failed-runs/*/*"))

    monkeypatch.setattr(local, "run", run)
    assert sweep("--seeds=3") == sweep("--seeds=7") == 0

    assert kept() == [f"log of {seed}" for seed in range(1, 6)]
    assert [bool(row["logs"]) for row in rows_in(OUT / "runs.csv")] == [True] * 5 + [False] * 2
    assert "log of" not in (OUT / ".gossip-sweep/runs.jsonl").read_text()

    next(OUT.glob("failed-runs/*-seed-2/*")).write_text("my notes")
    assert sweep("--seed=9", "--seeds=1") == 0

    assert kept() == ["log of 9", "my notes"]
    assert len(list(OUT.glob("failed-runs/*"))) == 2


def test_only_the_longest_logs_lose_their_start(monkeypatch):
    monkeypatch.setattr(logs, "MAX_BYTES", 10)
    OUT.mkdir()
    for name, text in {"empty": "", "short": "abc", "long": "0123456789"}.items():
        (OUT / name).write_text(text)

    assert logs.read_logs(OUT) == {
        "empty": "", "short": "abc", "long": "(the start is left out)\n3456789",
    }  # fmt: skip


@pytest.mark.slow
def test_a_run_step_on_real_agents_has_its_time_or_else_its_logs():
    step = {"at": 0, "do": "run", "label": "try", "nodes": "all", "command": ["true"]}
    write_plan(Path(), nodes=1, seconds=0.2, settings={}, steps=[step])
    vary = '--vary=steps.try.command=["sleep","0.3"],["sh","-c","echo broken; exit 3"]'

    assert sweep("--on=processes", "--seeds=1", vary) == 0

    passed, failed = rows_in(OUT / "runs.csv")
    assert 0.3 <= float(passed["step_try_s"]) < 30
    assert (passed["logs"], failed["step_try_s"]) == ("", "inf")
    assert failed["again"].startswith("gossip simulate cluster plan.json --set ")
    assert (OUT / failed["logs"] / "node-000.step-0.txt").read_text().strip() == "broken"
    assert (OUT / failed["logs"] / "node-000.log").read_text()
