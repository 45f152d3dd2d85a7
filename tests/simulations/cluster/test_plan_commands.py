"""What ``cluster`` and ``run`` do with labels, durations, seeds, commands and typing mistakes."""

import json
import re
import sys
from xml.etree import ElementTree as ET

import pytest

from simulations.__main__ import main
from simulations.cluster import experiment
from simulations.cluster.experiment import run_processes
from simulations.cluster.faults import _IMPOSSIBLE
from simulations.cluster.results.reach import undelivered
from simulations.cluster.results.story import lanes
from simulations.cluster.virtual import run_virtual
from simulations.commands import cluster as commands
from simulations.commands.terminal import PLAN_FORMAT
from simulations.local.agent import LocalAgent
from simulations.plans.plan import Plan, PlanError
from simulations.reports import plots
from tests.simulations.cluster.test_programs import sh
from tests.simulations.cluster.test_verdicts import (
    FIRE,
    KILL,
    expect,
    junit,
    plan_data,
    recorded,
    saved,
)

pytestmark = pytest.mark.slow

APP = {"name": "app", "command": ["true"]}


@pytest.fixture(autouse=True)
def no_plots(monkeypatch):
    monkeypatch.setattr(plots, "available", lambda: False)


def run(at, script, **fields):
    return {"at": at, "do": "run", "nodes": "first:1", "command": sh(script), **fields}


def test_every_time_may_be_a_duration():
    def plan(long, short, tiny):
        return Plan.parse({"seconds": long, "settings": {"probe_timeout": tiny}, "steps": [
            {"at": short, "do": "delay", "delay": tiny, "jitter": tiny, "seconds": long},
            expect(alive="all", within=short, throughout=long), run(0, "true", timeout=short),
        ]})  # fmt: skip

    assert plan("1m30s", "10s", "250ms") == plan(90, 10, 0.25)


@pytest.mark.parametrize(
    ("data", "text"),
    [
        *[({"seconds": bad}, "nor a duration") for bad in ("10", "", "-1s", "1d", "1s ", "s", True)],
        ({"second": 3}, "did you mean 'seconds'?"),
        ({"settings": {"probe_intervall": 3}}, "did you mean 'probe_interval'?"),
        (plan_data(KILL | {"do": "partiton"}), "did you mean 'partition'?"),
        (plan_data(KILL | {"node": "all"}), "did you mean 'nodes'?"),
        (plan_data(KILL | {"zzz": 1}), "this step takes at, do, label, when, nodes, machine, power, program"),
        (plan_data(KILL | {"nodes": "node1"}), "did you mean 'node-000'? A plan counts from 0"),
        (plan_data(KILL | {"nodes": "node2"}), "'node-001'? A plan counts from 0, so that is node 2"),
        (plan_data(KILL | {"nodes": "node5"}, nodes=5), "did you mean 'node-004'?"),
        (plan_data(KILL | {"nodes": "node-1"}), "did you mean 'node-001'?"),
        (plan_data(KILL | {"nodes": "lats:1"}), "did you mean 'last:1'?"),
        (plan_data(KILL | {"program": "ap"}, programs=[APP]), "did you mean 'app'?"),
        (plan_data(FIRE | {"datacenter": ""}), "datacenter is empty"),
        (plan_data(KILL | {"label": "a\nb"}), "printable characters"),
        (plan_data(KILL | {"label": "a"}, FIRE | {"label": "a"}), "steps[0] has the same label"),
        (plan_data(KILL | {"nodes_from": ["true"]}), "nodes_from replaces nodes"),
        (plan_data(KILL | {"node_from": ["true"]}), "did you mean 'nodes_from'?"),
        (plan_data(KILL | {"run_on": "all"}), "run_on needs nodes_from"),
        (plan_data({"at": 0, "do": "join", "nodes_from": ["true"]}), "does not apply to join"),
        ({"programs": [APP | {"redy": ["true"]}]}, "did you mean 'ready'?"),
        ({"programs": [APP | {"ready": []}]}, "ready names no executable"),
        ({"programs": [APP | {"ready_within": 5}]}, "ready_within needs ready"),
        ({"programs": [APP | {"ready": ["true"], "ready_within": 0}]}, "0 is not between"),
        ({"programs": [APP | {"env": {"A": 1}}]}, "programs[0].env.A is not text"),
        ({"programs": [APP | {"env": {"A=": ""}}]}, "not the name of a variable"),
        ({"programs": [APP | {"env": {"A": "\0"}}]}, "contains NUL"),
        ({"programs": [APP | {"env": {"PORT": "80"}}]}, "PORT cannot be changed"),
    ],
)  # fmt: skip
def test_a_mistake_is_explained(data, text):
    with pytest.raises(PlanError, match=re.escape(text)):
        Plan.parse(data)


def test_a_file_that_is_no_plan_is_explained(tmp_path, capsys):
    (tmp_path / "plan.yaml").write_text("nodes: 3\n")

    for plan, text in (
        (tmp_path / "plan.yaml", "plans are TOML or JSON"),
        ("kill-and-paws", "did you mean 'kill-and-pause'?"),
        (saved(tmp_path, run(0, "true")), "cannot run in virtual time"),
    ):
        assert main(["run", str(plan)]) == 2
        assert text in capsys.readouterr().err


def test_the_help_names_every_action_of_virtual_time_only():
    (line,) = [line for line in PLAN_FORMAT.splitlines() if "virtual time only" in line]

    assert [action for action in _IMPOSSIBLE if action not in line] == []


@pytest.mark.parametrize("command", ["cluster", "run"])
@pytest.mark.parametrize("form", [["{}"], ["--plan", "{}"], ["-plan", "{}"], ["-plan={}"]])
def test_the_plan_is_an_argument_or_a_flag(command, form, capsys):
    assert main([command, *(word.format("missing") for word in form), "-seed", "3"]) == 2
    assert "missing is neither a file nor a plan" in capsys.readouterr().err


@pytest.mark.parametrize("arguments", [["run"], ["cluster", "loss", "--plan", "loss"]])
def test_no_plan_or_two_are_bad_usage(arguments):
    with pytest.raises(SystemExit, match="2"):
        main(arguments)


def test_cluster_picks_a_seed_and_shows_it(tmp_path, monkeypatch, capsys):
    seeds = []
    monkeypatch.setattr(
        commands, "run_processes", lambda *_, seed, **_options: seeds.append(seed) or recorded()
    )
    for _ in range(3):
        main(["cluster", saved(tmp_path), "--out", str(tmp_path)])

    assert len(set(seeds)) > 1
    assert f", seed {seeds[-1]}\n" in capsys.readouterr().out
    assert f"--seed {seeds[-1]}" in (tmp_path / "report.md").read_text()
    assert json.loads((tmp_path / "report.json").read_text())["seed"] == seeds[-1]


def test_the_same_seed_selects_the_same_nodes():
    steps = [FIRE | {"at": 0, "nodes": "random:1"}, expect(at=0, nodes="random:1", alive="all")]
    plan = Plan.parse(plan_data(*steps * 8, seconds=0.1))

    def chosen(seed):
        record = run_processes(plan, lambda _: None, seed=seed)
        faults = [deed.whom for deed in sorted(record.deeds, key=lambda deed: deed.at)]
        return faults, [verdict.node for verdict in record.verdicts]

    first, again, other = map(chosen, (5, 5, 6))

    assert first == again
    assert first[0] != other[0]
    assert first[1] != other[1]


def test_a_node_that_catches_up_on_600_events_has_them_all(monkeypatch):
    monkeypatch.setattr(experiment, "SETTLE_WITHIN", 60.0)
    plan = Plan.parse(plan_data(
        {"at": 0, "do": "pause", "nodes": "last:1", "seconds": 600},
        FIRE | {"at": 0.1, "name": "first"},
        FIRE | {"at": 0.2, "count": 600},
        seconds=1,
    ))  # fmt: skip

    record = run_processes(plan, lambda _: None)

    assert (record.problems, len(record.events), undelivered(record)) == ([], 601, 0)


@pytest.mark.parametrize("with_memory", [True, False])
def test_a_restarted_node_has_only_the_events_since_its_start(with_memory):
    steps = [
        FIRE | {"at": 0, "nodes": "node-001", "name": "old"},
        {"at": 3, "do": "restart", "nodes": "node-001", "with_memory": with_memory},
        FIRE | {"at": 6, "name": "new"},
        expect(at=6, nodes="node-001", event="new", within=60),
        *[expect(at=6, nodes="node-001", event="old", within=1)] * with_memory,
    ]

    record = run_processes(Plan.parse(plan_data(*steps, nodes=2, seconds=6)), lambda _: None)

    assert [verdict.why for verdict in record.verdicts] == [
        "",
        *["lacks the event old"] * with_memory,
    ]


def test_an_agent_without_a_feed_is_observed_through_its_list(monkeypatch):
    call = LocalAgent.call

    def without_feed(agent, method, path, *arguments, **options):
        return call(agent, method, path.replace("/feed", "/none"), *arguments, **options)

    monkeypatch.setattr(LocalAgent, "call", without_feed)
    steps = FIRE | {"at": 0}, expect(at=0, nodes="all", event="deploy", within=60)

    record = run_processes(Plan.parse(plan_data(*steps, nodes=2, seconds=0.1)), lambda _: None)

    assert [verdict.met for verdict in record.verdicts] == [True, True]


def test_run_steps_execute_once_and_fail_with_their_output(tmp_path, capsys):
    app = {"name": "app", "command": sh("echo $COLOUR > colour"), "env": {"COLOUR": "green"}}
    path = saved(
        tmp_path,
        run(0, "echo $GOSSIP_NODE $COLOUR >> ran", nodes="all", program="app", label="write"),
        run(0, "echo once >> tries; echo no table; exit 3", label="migrate"),
        run(0, "sleep 600", timeout="300ms"),
        expect(at=0, within=60, command=sh("grep -q green colour")),
        nodes=2, seconds=0.1, programs=[app],
    )  # fmt: skip

    assert main(["cluster", path, "--out", str(tmp_path), "--junit", str(tmp_path / "j.xml")]) == 1

    said = capsys.readouterr().out
    assert sorted((tmp_path / "ran").read_text().splitlines()) == [
        "node-000 green",
        "node-001 green",
    ]
    assert (tmp_path / "tries").read_text() == "once\n"
    assert "  write: run app all\n" in said
    assert re.search(r"step migrate .* failed at .*: exit status 3\n.*\n +no table", said)
    assert re.search(r"step steps\[2\] .*: still running after 0.3 s", said)
    assert "FAILED: 2 of 8 checks" in said


def test_cluster_stops_at_the_first_failure(tmp_path, capsys):
    steps = run(0, "exit 1"), KILL | {"at": 50}, expect(at=50, command=[sys.executable, "-V"])
    path, xml = saved(tmp_path, *steps, nodes=2, seconds=60), tmp_path / "j.xml"

    assert main(["cluster", path, "--fail-fast", "--out", str(tmp_path), "--junit", str(xml)]) == 1

    assert "Stopped at the first failure" in capsys.readouterr().out
    assert [result for result, _ in junit(xml)] == ["failure", "skipped", "skipped"]
    assert json.loads((tmp_path / "report.json").read_text())["deeds"] == []


def test_run_stops_at_the_first_failure(tmp_path):
    steps = expect(failed="node-001"), expect(at=50, alive="all")
    path, xml = saved(tmp_path, *steps, seconds=60), tmp_path / "j.xml"

    assert main(["run", path, "--fail-fast", "--seeds=3", "--jobs=1", "--junit", str(xml)]) == 1

    assert [result for result, _ in junit(xml)] == ["failure", "skipped", "skipped", "skipped"]


def test_labels_name_the_steps_everywhere(tmp_path, capsys):
    steps = KILL | {"label": "the crash"}, expect(failed="dead:1", label="noticed")
    path, xml = saved(tmp_path, *steps), tmp_path / "j.xml"

    assert main(["run", path, "--out", str(tmp_path), "--junit", str(xml)]) == 1

    for text in (capsys.readouterr().out, (tmp_path / "report.md").read_text()):
        assert "the crash" in text
        assert "expectation noticed (" in text
        assert "steps[1" not in text
    assert next(ET.parse(xml).iter("testcase")).get("name").startswith("noticed (")  # noqa: S314
    plan = Plan.parse(plan_data(*steps))
    timeline = lanes(run_virtual(plan, 1), "", plan.steps)
    assert (timeline.plan[0].what, timeline.lanes[-1].name) == ("the crash", "noticed on node-000")
