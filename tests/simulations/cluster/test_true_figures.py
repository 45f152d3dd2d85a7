"""``run`` and ``cluster`` say whose figures they show, and name what no check covers."""

import json
import shlex
from itertools import count

import pytest

from simulations.__main__ import main
from simulations.cluster import virtual
from simulations.cluster.results.cases import pool_case
from simulations.commands import cluster
from simulations.local.agent import ALIVE
from simulations.plans.plan import Plan
from simulations.reports import plots
from tests.simulations.cluster.test_figures import (
    A,
    B,
    C,
    followed,
    killed_and_noticed,
    made_up,
    shown,
    simulated,
)
from tests.simulations.cluster.test_verdicts import plan_data, saved

pytestmark = pytest.mark.slow

RESTART = {"at": 2, "do": "restart", "nodes": C}
SKIPS_AN_EVENT = (
    {"at": 1, "do": "partition", "nodes": C, "seconds": 3},
    RESTART | {"at": 2.99},  # an event 20 ms later would be shown to be new by its date and age
    {"at": 3, "do": "fire", "nodes": A, "name": "deploy"},
)
MISSING = f"the event deploy of second 3.0 never reached {C}"
KILLS = "kill noticed by all, s"


@pytest.fixture(autouse=True)
def _without_plots_or_a_long_wait(monkeypatch):
    monkeypatch.setattr(plots, "available", lambda: False)
    monkeypatch.setattr(virtual, "SETTLE_WITHIN", 15.0)


def command(name, folder, capsys, *arguments):
    """Return the exit status, the output, ``report.json`` and ``report.md``."""
    status = main([name, *arguments, "--out", str(folder)])
    data = json.loads((folder / "report.json").read_text())
    return status, capsys.readouterr().out, data, (folder / "report.md").read_text()


def verdict_in(output):
    return next(line for line in output.splitlines() if line.startswith(("Passed", "FAILED: 1 of")))


def test_a_baseline_that_passes_without_an_event_says_so_in_its_verdict(tmp_path, capsys):
    path = saved(tmp_path, *SKIPS_AN_EVENT, protocol="swim")

    status, output, data, page = command("run", tmp_path, capsys, path)

    assert (status, data["passed"], data["failures"]) == (0, True, [])
    assert verdict_in(output).startswith(f"Passed: 2 of 2 checks. But {MISSING}. ")
    assert f"**Passed: 2 of 2 checks.** But {MISSING}" in page
    assert '"expect"' in verdict_in(output)


def test_the_expectation_that_the_verdict_suggests_fails_the_run(tmp_path, capsys):
    expect = {"at": 4, "do": "expect", "nodes": C, "event": "deploy", "within": 10}
    path = saved(tmp_path, *SKIPS_AN_EVENT, expect, protocol="swim")

    status, output, *_ = command("run", tmp_path, capsys, path)

    assert (status, verdict_in(output)) == (1, "FAILED: 1 of 3 checks.")


def test_an_event_that_is_missing_only_in_another_seed_fails_the_run(tmp_path, capsys):
    partition, restart, fire = SKIPS_AN_EVENT
    path = saved(tmp_path, partition, restart | {"nodes": "random:1"}, fire)

    status, output, data, _ = command("run", tmp_path, capsys, path, "--seeds", "4")

    lacking = [one["seed"] for one in data["results"] if one["figures"]["deliveries missing"]]
    assert lacking
    assert (status, data["seed"]) == (1, lacking[0])
    assert [one["seed"] for one in data["failed"]] == lacking
    assert MISSING in output


def restarted_and_lacking(*, joined_at):
    record = made_up(A, C)
    record.did(2, 2, "restart", [C], 0)
    record.ended(C, 2, "restart")
    record.began(C, 2)
    record.fired("1", "deploy", A, 3.0)
    record.arrived("1", A, 3.0)
    record.saw(C, C, ALIVE, 2)
    record.saw(C, A, ALIVE, joined_at)
    return record


def test_cluster_says_why_the_event_is_missing(tmp_path, capsys, monkeypatch):
    record = restarted_and_lacking(joined_at=4)
    monkeypatch.setattr(cluster, "run_processes", lambda *_, **_options: record)

    status, output, *_ = command("cluster", tmp_path, capsys, saved(tmp_path, RESTART))

    assert status == 1
    assert (
        f"FAILED: 1 deliveries of events were missing: {MISSING}. {C} started without memory "
        "and joined only after it. Such a node skips older events. "
    ) in output


@pytest.mark.parametrize(("joined_at", "with_memory"), [(2.5, False), (4, True)])
def test_a_node_that_had_joined_or_has_its_memory_is_not_excused(joined_at, with_memory):
    plan = Plan.parse(plan_data(RESTART | {"with_memory": with_memory}))

    case = pool_case(plan, restarted_and_lacking(joined_at=joined_at))

    assert f"{MISSING}. If that is meant" in case.message


def test_run_has_the_figures_of_each_seed_and_of_all(tmp_path, capsys):
    path = saved(tmp_path, {"at": 1, "do": "kill", "nodes": C})

    _, output, data, page = command("run", tmp_path, capsys, path, "--seeds", "3")
    _, alone, second, _ = command("run", tmp_path, capsys, path, "--seed", "2")

    each = [one["figures"] for one in data["results"]]
    assert each[:2] == [data["figures"], second["figures"]]
    assert data["figures_of_all_seeds"][KILLS] == sorted(one[KILLS] for one in each)[1]
    for text in (output, page):
        assert "The figures of all 3 seeds. A count is the mean per seed." in text
    assert "The figures of" not in alone


def test_run_says_that_its_figures_are_from_before_shrinking(tmp_path, capsys):
    alive = {"at": 0, "do": "expect", "nodes": A, "alive": "all", "throughout": 40}
    path = saved(tmp_path, alive, seconds=40, chaos={"faults": ["machine"], "nodes": "last:2"})

    _, output, *_ = command("run", tmp_path, capsys, path)

    assert "The figures of seed 1, before shrinking." in output


def test_cluster_keeps_the_figures_of_each_seed(tmp_path, capsys, monkeypatch):
    delays = count(3)
    monkeypatch.setattr(
        cluster, "run_processes", lambda *_, **_options: killed_and_noticed(a=1, b=next(delays))
    )

    arguments = saved(tmp_path), "--seed", "7", "--seeds", "2"
    _, output, data, page = command("cluster", tmp_path, capsys, *arguments)

    assert [(one["seed"], one["figures"][KILLS]) for one in data["results"]] == [(7, 3), (8, 4)]
    assert data["figures"][KILLS] == 4
    for text in (output, page):
        assert "The figures of one run, with seed 8." in text


@pytest.mark.parametrize(
    ("seconds", "figure", "words"),
    [(1, "0", ""), (12, "1", "; called failed by 2 nodes, the first ")],
)
def test_a_paused_node_that_is_called_failed_has_a_figure_and_words(seconds, figure, words):
    plan, record = simulated({"at": 1, "do": "pause", "nodes": B, "seconds": seconds}, seconds=14)

    assert shown(record, "paused members said failed") == figure
    assert shown(record, "running members said failed") == "0"
    after = followed(record, plan)["pause"].partition(" s later")[2]
    assert after.startswith(words)
    assert bool(after) == bool(words)


def test_run_takes_a_number_of_nodes_and_so_does_its_replay(tmp_path, capsys):
    path = saved(tmp_path, {"at": 0, "do": "expect", "nodes": A, "failed": B}, seconds=1)

    _, output, data, _ = command("run", tmp_path, capsys, path, "--nodes", "2")

    assert data["plan"]["nodes"] == 2
    assert f"replay: gossip simulate run {shlex.quote(path)} --nodes 2 --seed 1\n" in output
