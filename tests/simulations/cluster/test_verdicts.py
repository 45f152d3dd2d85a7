"""Expectations and programs in exit statuses, reports and JUnit files, and the command ``run``."""

import json
import sys
from dataclasses import replace
from xml.etree import ElementTree as ET

import pytest

from simulations.__main__ import main
from simulations.campaign.campaign import plan_of, run_plan
from simulations.cluster.experiment import Interrupted
from simulations.cluster.results.agreement import settled
from simulations.cluster.results.outcomes import ProgramRun, Verdict
from simulations.cluster.results.record import Record
from simulations.cluster.results.story import lanes
from simulations.cluster.virtual import run_virtual
from simulations.commands import cluster as commands
from simulations.local.agent import ALIVE
from simulations.local.program import earlier_log
from simulations.plans.plan import Plan
from simulations.reports import plots

pytestmark = pytest.mark.slow

NASTY = "$\\oops{$ <script>*a* `b` ![c](views.png) ]]> \x1b[2J\x00\uffff"
KILL = {"at": 1, "do": "kill", "nodes": "last:1"}
FIRE = {"at": 1, "do": "fire", "nodes": "first:1", "name": "deploy"}
CUT = {"at": 0.5, "do": "partition", "nodes": "last:1"}


def expect(**fields):
    return {"at": 2, "do": "expect", "nodes": "first:1", **fields}


def plan_data(*steps, **fields):
    return {"nodes": 3, "seconds": 5, "steps": list(steps), **fields}


def saved(folder, *steps, **fields):
    path = folder / "plan.json"
    path.write_text(json.dumps(plan_data(*steps, **fields)))
    return str(path)


def junit(path):
    """Return the result and the text of each test case."""
    cases = ET.parse(path).iter("testcase")  # noqa: S314 - our own file
    return [(case[0].tag, case[0].text) if len(case) else ("passed", "") for case in cases]


@pytest.mark.parametrize(
    ("steps", "why"),
    [
        ([KILL, expect(failed="dead:1", within=30)], ""),
        ([KILL, expect(failed="dead:1")], "sees node-002 alive"),
        ([KILL, expect(failed="dead:1", within=0.5)], "sees node-002 alive"),
        ([KILL, expect(failed="dead:1", within=30, throughout=10)], ""),
        ([KILL, expect(alive="node-002", throughout=30)], "sees node-002 failed"),
        ([KILL, expect(nodes="node-002", alive="all", within=1)], "is not running"),
        ([KILL, expect(nodes="node-002", alive="all", within=9), {**KILL, "at": 3, "do": "restart", "nodes": "dead:1"}], ""),
        ([{**KILL, "do": "leave"}, expect(left="node-002", within=20)], ""),
        ([expect(nodes="dead:1", alive="all")], "dead:1 selects no node"),
        ([expect(failed="dead:1")], "dead:1 selects no node"),
        ([FIRE, expect(nodes="last:1", event="deploy")], ""),
        ([CUT, FIRE, expect(nodes="last:1", event="deploy", within=60)], "lacks the event deploy"),
    ],
)  # fmt: skip
def test_expectations_are_decided_in_virtual_time(steps, why):
    (verdict,) = run_virtual(Plan.parse(plan_data(*steps)), 1).verdicts

    assert verdict.until is not None
    assert (verdict.met, verdict.why) == (not why, why)


def test_expectations_and_servers_do_not_change_a_campaigns_history():
    kill = {**KILL, "at": 3, "nodes": "random:1"}
    plans = plan_data(kill), plan_data(expect(nodes="random:2", alive="all"), kill, servers=1)

    assert len({run_plan(Plan.parse(data), 1).digest for data in plans}) == 1


@pytest.mark.parametrize("action", ["poison", "reuse_address"])
def test_faults_of_campaigns_can_be_recorded(action):
    plans = (plan_of(seed, 0.5)[0] for seed in range(100))
    plan = next(p for p in plans if 3 < p.nodes < 9 and action in {step.do for step in p.steps})

    record = run_virtual(plan, 1)

    assert len(record.deeds) == len(plan.steps)
    assert not any(name.startswith("strangers") for name in record.lives)


def test_faults_are_reported_to_last_until_they_were_healed():
    steps = CUT, {"at": 2, "do": "heal"}, {**CUT, "at": 3, "seconds": 90}

    record = run_virtual(Plan.parse(plan_data(*steps)), 1)

    assert [deed.until for deed in record.deeds] == pytest.approx([2, 2, 5])


def test_run_reports_the_plans_own_steps(tmp_path, capsys):
    path = saved(tmp_path, {**CUT, "seconds": 4}, FIRE, name=NASTY)

    assert main(["run", path, "--out", str(tmp_path / "out"), "--json"]) == 0
    data = json.loads(capsys.readouterr().out)
    assert main(["run", path]) == 0
    said = capsys.readouterr().out

    assert data["figures"]["event at all, s"] > 3
    assert "L4" in data["results"][0]["times"]
    assert "L4" not in said
    assert "0.5 to 4.5  partition" in said
    assert {file.name for file in (tmp_path / "out").glob("*.png")} == {"views.png", "events.png"}


def test_run_fails_for_an_unmet_expectation_even_if_plots_are_broken(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(plots, "figure_of", None)
    path, xml = saved(tmp_path, KILL, expect(failed="dead:1")), tmp_path / "ci" / "junit.xml"
    flags = ["--seeds", "2", "--jobs", "2", "--junit", str(xml), "--out", str(tmp_path)]

    assert main(["run", path, *flags]) == 1

    assert "on node-000 was unmet at 2.0 s: sees node-002 alive" in capsys.readouterr().out
    assert [result for result, _ in junit(xml)] == ["failure", "passed", "passed"] * 2
    assert len(json.loads((tmp_path / "report.json").read_text())["failed"]) == 2


@pytest.mark.parametrize("command", ["run", "compare"])
def test_the_simulator_refuses_commands(command, tmp_path, capsys):
    path = saved(tmp_path, expect(command=[sys.executable]))

    assert main([command, path, "--out", str(tmp_path)]) == 2
    assert "cluster --plan" in capsys.readouterr().err


def recorded(nodes=3):
    record = Record("processes")
    record.begin(f"node-{number:03}" for number in range(nodes))
    record.length, record.epoch = 20.0, 86400.0
    record.runs = [ProgramRun("app", node, 0.0) for node in record.lives]
    return record


def cluster(folder, monkeypatch, run, xml="junit.xml"):
    monkeypatch.setattr(commands, "run_processes", lambda *_, **_options: run())
    path = saved(folder, expect(command=[sys.executable, "$\\a{$ <b>"], within=8), name=NASTY)
    return main(["cluster", "--plan", path, "--out", str(folder), "--junit", str(folder / xml)])


def test_an_unmet_expectation_shows_its_output_and_logs_as_text(tmp_path, monkeypatch, capsys):
    def run():
        record = recorded()
        record.verdicts = [Verdict(0, "node-000", 2.0, 10.0, why="exit status 3", output=NASTY)]
        record.guests = {NASTY}
        record.logs["node-000", "app"] = log = tmp_path / "node-000.app.log"
        earlier_log(log).write_bytes(b"1970-01-02T00:00:09.000Z just before \xff\n")
        log.write_text("1970-01-02T00:00:11.000Z just after\n1970-01-02T00:00:19.000Z far later\n")
        return record

    assert cluster(tmp_path, monkeypatch, run) == 1

    said, errors = capsys.readouterr()
    page = (tmp_path / "report.html").read_text()
    (result, detail), *others = junit(tmp_path / "junit.xml")
    assert (result, others, errors) == ("failure", [("passed", "")] * 4, "")
    for text in (said, page, detail):
        assert "on node-000 was unmet at 10.0 s, checked since 2.0 s: exit status 3" in text
        assert "just before \\xff" in text
        assert "*a* `b` ![c](views.png)" in text
        assert "far later" not in text
        assert "\x1b" not in text
    assert "just after" in page
    assert "<script>" not in page
    assert "<em>" not in page
    assert page.count("<img") == 1


@pytest.mark.parametrize(
    ("status", "said"), [(None, ""), (0, ""), (3, "exit status 3"), (-11, "signal 11")]
)
def test_a_program_fails_the_run_only_by_an_error(status, said, tmp_path, monkeypatch, capsys):
    monkeypatch.setattr(plots, "available", lambda: False)
    record = recorded()
    record.verdicts = [Verdict(0, "node-000", 2.0, 3.0, met=True)]
    record.runs[1] = replace(record.runs[1], ended=4.0, status=status)

    assert cluster(tmp_path, monkeypatch, lambda: record) == bool(said)

    message = f"program app on node-001 ended by itself at 4.0 s with {said}"
    assert (message in capsys.readouterr().out) is bool(said)
    assert json.loads((tmp_path / "report.json").read_text())["programs"][1]["status"] == status


@pytest.mark.parametrize(
    ("error", "status"),
    [(OSError("no \0 start"), 1), (Interrupted(None), 130), (Interrupted(recorded()), 130)],
)
def test_an_unfinished_run_replaces_earlier_results(error, status, tmp_path, monkeypatch):
    def run():
        raise error

    monkeypatch.setattr(plots, "available", lambda: False)
    for name in ("report.md", "node-007.app.log", "mine.log"):
        (tmp_path / name).write_text("earlier")

    assert cluster(tmp_path, monkeypatch, run) == status

    assert junit(tmp_path / "junit.xml")[-1][0] == "error"
    stale = [file.name for file in tmp_path.iterdir() if file.read_text() == "earlier"]
    assert stale == ["mine.log"]


def test_an_unwritable_junit_file_is_refused_before_the_run(tmp_path, monkeypatch, capsys):
    assert cluster(tmp_path, monkeypatch, pytest.fail, xml="plan.json/junit.xml") == 2
    assert "no JUnit file can be written" in capsys.readouterr().err


def test_guests_have_a_lane_and_are_not_wrong_views():
    record = recorded(2)
    record.guests = {"web"}
    record.saw("node-000", "web", ALIVE, 1.0)

    assert settled(record)
    assert [lane.name for lane in lanes(record, "").lanes] == [
        "app on node-000, node-001", "guest web", "our agent on node-000", "our agent on node-001",
    ]  # fmt: skip


def test_similar_programs_and_verdicts_of_many_nodes_share_lanes():
    record = recorded(30)
    record.runs[7] = replace(record.runs[7], ended=9.0, status=1, pauses=[(2.0, 4.0)])
    record.verdicts = [Verdict(0, node, 1.0, 2.0, met=node != "node-007") for node in record.lives]

    found = {lane.name: lane for lane in lanes(record, "").lanes[:-30]}

    assert list(found) == [
        "expect steps[0] on 29 nodes", "expect steps[0] on node-007",
        "app on 29 nodes", "app on node-007",
    ]  # fmt: skip
    assert found["app on node-007"].stopped == [(2.0, 4.0), (9.0, 20.0)]


def test_a_port_in_the_settings_survives_a_restart_and_a_reused_address():
    steps = {**KILL, "do": "restart"}, {**KILL, "at": 2, "do": "reuse_address"}

    record = run_virtual(Plan.parse(plan_data(*steps, settings={"port": 7000})), 1)

    assert [deed.what for deed in record.deeds] == ["restart", "reuse_address"]
    assert not record.problems
