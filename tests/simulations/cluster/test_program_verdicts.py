"""Faults reach the user's programs, and verdicts come with their reasons and evidence."""

import pickle
import sys

import pytest

from simulations.cluster import expectations, saved_files
from simulations.cluster.experiment import run_processes
from simulations.cluster.node_commands import OUTPUT_LIMIT
from simulations.cluster.results.cases import cases_of
from simulations.cluster.results.live import case_lines
from simulations.cluster.results.outcomes import ProgramRun, Verdict
from simulations.cluster.results.program_warnings import program_warnings
from simulations.plans.effects import check_effects
from simulations.plans.plan import Plan
from tests.simulations.cluster.test_programs import expect, sh
from tests.simulations.cluster.test_readiness import run_isolated
from tests.simulations.cluster.test_verdicts import recorded

APP = {"name": "app", "command": ["sleep", "600"]}
DAEMON = {"name": "app", "command": sh("sleep 600 & echo $! > pid"), "ready": sh("test -s pid")}
IS_PAUSED = 'grep -q "^State:.T" /proc/$(cat pid)/status'


def run(folder, *steps, **fields):
    plan = Plan.parse({"nodes": 1, "seconds": 0.1, "steps": list(steps), **fields}, folder)
    return plan, run_processes(plan, lambda _: None, logs=folder / "logs")


def aimed(script, do="pause", **fields):
    pause = {"program": "app", "seconds": 0.01} if do == "pause" else {}
    return {"at": 0, "do": do, "nodes_from": sh(script), **pause, **fields}


def once(condition):
    """Return a script for `aimed` that holds its step back until the condition is true."""
    return f"until {condition}; do sleep 0.05; done; echo $GOSSIP_ADDRESS"


def test_a_step_takes_its_nodes_from_a_command(tmp_path):
    _, record = run(
        tmp_path,
        aimed("echo noise >&2; test $GOSSIP_NODE = node-001 && echo $GOSSIP_NODE"),
        aimed("echo http://$GOSSIP_ADDRESS:$PORT/ $GOSSIP_NODES", run_on="last:1"),
        aimed("echo no leader >&2"),
        aimed("echo node-000 node-0011"),
        aimed("echo $GOSSIP_ADDRESS"),
        aimed("echo node-000; exit 1", "expect", alive="all"),
        nodes=2,
        programs=[APP],
    )

    assert {deed.step: deed.whom for deed in record.deeds} == {
        0: ("node-001",),
        1: ("node-001", "node-000"),
    }
    assert "printed no node: no output on node-000 (no leader)" in record.failed_steps[2]
    assert "an unknown node: 'node-0011'" in record.failed_steps[3]
    assert "the address that all nodes share" in record.failed_steps[4]
    assert "printed no node: exit status 1" in record.verdicts[0].why


def test_an_aimed_step_may_affect_any_node():
    restart = {"at": 1, "do": "restart", "nodes": "dead:1"}
    plan = Plan.parse({"steps": [aimed("x", "partition"), aimed("x", "kill"), restart]})

    check_effects(plan)

    assert plan.has_commands
    assert Plan.parse(plan.to_dict()) == plan


@pytest.mark.system
def test_disk_full_fills_the_folder_of_the_program_that_it_names(tmp_path):
    big = "head -c 20000000 /dev/zero > $GOSSIP_FOLDER/$$"
    fails_then_works = (
        f"! head -c 1 /dev/zero > $GOSSIP_FOLDER/a && until {big}; do sleep 0.1; done"
    )
    steps = [
        {"at": 0, "do": "disk_full", "nodes": "all"},
        {"at": 0, "do": "disk_full", "nodes": "all", "program": "app", "seconds": 3},
        expect(0, "all", program="app", command=sh(fails_then_works)),
        expect(0, "all", program="other", command=sh(big)),
    ]
    programs = [APP | {"ready": sh(big)}, APP | {"name": "other"}]

    record = run_isolated(tmp_path, nodes=1, seconds=0.1, programs=programs, steps=steps)

    assert record["problems"] == []
    assert [verdict["met"] for verdict in record["expectations"]] == [True, True]
    assert 'only the agent\'s disk. Add program = "other"' in record["warnings"][0]


@pytest.mark.parametrize("healed", [True, False])
def test_throughout_without_an_answer_in_its_window(tmp_path, monkeypatch, healed):
    monkeypatch.setattr(expectations, "HANGS_AFTER", 0.0)
    script = "pid=$(cat pid); touch asked; sleep 0.05"
    steps = []
    if healed:
        script += '; while test "$(cat pid)" = $pid; do sleep 0.05; done; sleep 0.05'
        steps.append(aimed(once("test -e asked"), "restart", program="app"))
    steps.append(expect(0, "all", throughout=0.01, command=sh(script)))

    plan, record = run(tmp_path, *steps, programs=[DAEMON])

    case = cases_of(plan, record)[0]
    assert case.failed is healed
    assert "(1 try of " in (case.message if healed else record.warnings[0])


def test_a_daemon_can_be_paused_and_its_death_is_reported(tmp_path):
    kill = "kill -9 $(cat pid) && while test -e /proc/$(cat pid); do sleep 0.05; done"
    pause = {"at": 0.1, "do": "pause", "nodes": "all", "program": "app", "seconds": 600}
    check = expect(0, "all", within=60, command=sh(f"{IS_PAUSED} && {kill}"))

    _, record = run(tmp_path, pause, check, programs=[DAEMON])

    assert record.problems == []
    assert "background, and died there with signal 9" in record.warnings[0]


def test_a_daemon_that_crashes_fails_the_plan_and_stops_it_with_fail_fast(tmp_path):
    crashes = "(until test -e go; do sleep 0.05; done; exit 7) &"
    go = {"at": 0, "do": "run", "nodes": "all", "command": ["touch", "go"]}
    programs = [{"name": "app", "command": sh(crashes)}]
    plan = Plan.parse({"nodes": 1, "seconds": 30, "steps": [go], "programs": programs}, tmp_path)

    record = run_processes(plan, lambda _: None, logs=tmp_path / "logs", fail_fast=True)

    case = cases_of(plan, record)[-1]
    assert record.stopped
    assert case.failed
    assert "with exit status 7 in the background" in case.message
    assert record.warnings == []


def test_daemons_that_are_stopped_on_purpose_fail_no_plan(tmp_path):
    def stops_its_helper(name, helper):
        script = f"({helper}) & echo $! > {name}"
        return {"name": name, "command": sh(script), "ready": sh(f"test -s {name} -a -e trapped")}

    # A shell or a JVM turns the signal into the exit status 143.
    traps = "trap 'exit 143' TERM; touch trapped; while :; do sleep 0.05; done"
    programs = [DAEMON, stops_its_helper("a", "exec sleep 600"), stops_its_helper("b", traps)]
    stop = "for pid in $(cat a b); do kill $pid; while kill -0 $pid; do sleep 0.05; done; done"

    plan, record = run(
        tmp_path,
        {"at": 0, "do": "kill", "nodes": "all", "program": "app"},
        {"at": 0, "do": "run", "nodes": "all", "command": sh(stop)},
        programs=programs,
    )

    assert not any(case.failed for case in cases_of(plan, record))
    assert {one.program: one.daemon_status for one in record.runs} == {"app": 0, "a": -15, "b": 143}


@pytest.mark.parametrize(("ended", "warnings"), [(0.0, 1), (9.0, 0)])
def test_a_program_that_ends_before_the_faults_gets_a_warning(ended, warnings):
    record = recorded()
    record.runs[0] = ProgramRun("app", "node-000", 0.0, ended, 0)
    record.did(2.0, 5.0, "partition", ["node-000"])

    assert len(list(program_warnings(Plan.parse({"programs": [APP]}), record))) == warnings


def test_a_failure_keeps_its_output_its_reason_and_the_shared_folder(tmp_path, monkeypatch):
    monkeypatch.setattr(saved_files, "SHARED_LIMIT", 100)
    commands = [
        sh("echo $((30 + 8)) were lost; seq 20000; exit 1"),
        [sys.executable, "-c", "open('absent')"],
        sh("head -c 3000000 /dev/zero"),
        sh("cd $GOSSIP_SHARED; echo 1 > history; mkfifo pipe; seq 100 > big"),
    ]

    plan, record = run(tmp_path, *(expect(0, "all", command=command) for command in commands))

    cases = cases_of(plan, record)
    logs = tmp_path / "logs"
    assert [case.reason for case in cases] == [
        "exit status 1",
        "exit status 1 after FileNotFoundError",
        "",
        "",
    ]
    assert {"38 were lost", "20000"} <= {line.strip() for line in case_lines(cases)}
    assert len((logs / "node-000.step-0.txt").read_text().splitlines()) == 20001
    assert (logs / "node-000.step-2.txt").stat().st_size == pytest.approx(OUTPUT_LIMIT, abs=100)
    assert [path.name for path in (logs / "GOSSIP_SHARED").iterdir()] == ["history"]
    assert "lacks big" in record.warnings[0]
    assert set(record.files) == {path.name for path in logs.iterdir() if path.suffix != ".log"}
    assert pickle.dumps((record, cases))


def test_a_late_failure_shows_the_log_of_the_faulted_node_from_then(tmp_path):
    record = recorded()
    record.did(5.0, 8.0, "partition", ["node-001"])
    record.verdicts = [Verdict(0, "node-000", 40.0, 40.0, why="sees a failed, sees b failed")]
    log = tmp_path / "node-001.app.log"
    log.write_text("".join(f"1970-01-02T00:00:{at:02}.000Z {at}\n" for at in (1, 6, 9, 39)))
    record.logs["node-001", "app"] = log

    case = cases_of(Plan.parse({"steps": [expect(40, "all", alive="all")]}), record)[0]

    assert case.excerpts[0].lines == ["  6.000 s  6", "  9.000 s  9"]
    assert case.reason == "sees a member failed"
