"""Steps that wait: what is refused, `after` in both virtual engines, and all conditions on processes."""

import json
import os
import subprocess
from itertools import count
from types import SimpleNamespace

import pytest

from simulations.cluster.faults import check
from simulations.cluster.handler_runs import HandlerRuns
from simulations.cluster.network.simulated import SimulatedNetwork
from simulations.cluster.results.cases import judge
from simulations.cluster.results.report import step_table
from simulations.cluster.virtual import run_virtual
from simulations.cluster.virtual_limits import check_virtual
from simulations.cluster.waits import LOOK_INTERVAL
from simulations.local.agent import FAILED
from simulations.plans.doubts import doubts_about
from simulations.plans.effects import check_effects, faults_of
from simulations.plans.file import save_plan
from simulations.plans.plan import Plan, PlanError
from simulations.sweep.edits import edited
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

A, B, C = "east-000", "east-001", "east-002"
KILL = {"at": 1, "do": "kill", "nodes": C, "label": "first"}
FIRE = {"do": "fire", "nodes": A, "name": "next"}
AFTER = {"after": "first"}


def core_plan(*steps, **keys):
    text = json.dumps({"nodes": 3, "seconds": 30, "steps": steps, **keys})
    return Plan.parse(json.loads(text.replace("east-", "node-")))


def agents_plan(*steps, **keys):
    return Plan.parse({"datacenters": {"east": 3}, "seconds": 30, "steps": list(steps), **keys})


@pytest.fixture(params=[core_plan, pytest.param(agents_plan, marks=pytest.mark.slow)])
def play(request):
    """Run steps in one engine. Return the record and the messages of its failures."""

    def play(*steps, **keys):
        plan = request.param(*steps, **keys)
        check_effects(plan)
        record = run_virtual(plan, 1)
        return record, [case.message for case in judge(plan, record) if case.failed]

    return play


def follows(record, number, moment):
    """Whether a step began right after a moment, by the time of what it did."""
    (deed,) = (one for one in record.deeds if one.step == number)
    return moment <= deed.at <= moment + 2 * LOOK_INTERVAL


# Before the start


@pytest.mark.parametrize(
    ("when", "error"),
    [
        ("first", r"steps\[1\].when 'first' is not a table such as"),
        ({}, "exactly one of handler, after and command"),
        ({"after": ""}, "exactly one of"),
        ({"after": "first", "command": ["true"]}, "exactly one of"),
        ({"afer": "first"}, "when.afer is unknown; did you mean 'after'"),
        ({"after": "frist"}, "'frist' is the label of no step; did you mean 'first'"),
        ({"after": "first", "delay": -1}, "when.delay -1 is not between"),
        ({"after": "first", "within": "soon"}, "when.within 'soon' is neither"),
        ({"command": "true"}, "when.command 'true' is not a list"),
        ({"handler": "deploy"}, "add an agent_config"),
    ],
)
def test_a_wrong_condition_is_refused(when, error):
    with pytest.raises(PlanError, match=error):
        core_plan(KILL, FIRE | {"when": when})


def test_within_beside_when_is_explained():
    with pytest.raises(PlanError, match="write it inside when"):
        core_plan(KILL, FIRE | {"when": AFTER, "within": 5})


@pytest.mark.parametrize("size", [1, 3, 5000])
def test_a_circle_is_refused(size):
    steps = [
        FIRE | {"label": f"s{n}", "when": {"after": f"s{(n + 1) % size}"}} for n in range(size)
    ]

    with pytest.raises(PlanError, match=r"in a circle: 's\d+' waits for 's\d+'") as refusal:
        core_plan(*steps)

    assert len(str(refusal.value)) < 300


def test_a_wait_for_a_fault_that_never_ends_is_refused():
    with pytest.raises(PlanError, match="that partition never ends"):
        core_plan(KILL | {"do": "partition"}, FIRE | {"when": AFTER})


def test_virtual_time_refuses_a_command_and_processes_look_for_it():
    plan = core_plan(FIRE | {"when": {"command": ["./missing.sh"]}})

    with pytest.raises(PlanError, match="cannot run in virtual time"):
        check_virtual(plan)
    with pytest.raises(PlanError, match=r"steps\[0\].when.command cannot run"):
        check(plan)


@pytest.mark.parametrize("event", ["deplyo", "user:deploy", "member-join"])
def test_a_wait_for_a_handler_that_does_not_exist_is_refused(tmp_path, event):
    (tmp_path / "a.json").write_text('{"event_handlers": ["user:deploy,member-failed=true"]}')

    def plan_for(name):
        step = {"do": "heal", "when": {"handler": name}}
        return Plan.parse({"agent_config": "a.json", "steps": [step]}, tmp_path)

    check(plan_for("deploy"))
    check(plan_for("member-failed"))
    with pytest.raises(PlanError, match="takes that event"):
        check(plan_for(event))


def test_dead_nodes_that_do_not_exist_at_the_steps_at_are_refused():
    with pytest.raises(PlanError, match="selects its nodes at its at"):
        check_effects(core_plan(KILL, {"do": "restart", "nodes": "dead:1", "when": AFTER}))


def test_a_saved_plan_keeps_its_conditions(tmp_path):
    conditions = [{"after": "first", "within": 0}, {"command": ["true"], "delay": "1s"}]
    plan = core_plan(KILL, *(FIRE | {"when": when} for when in conditions))

    save_plan(plan, tmp_path / "plan.toml")

    assert Plan.load(tmp_path / "plan.toml") == plan


def test_chaos_spares_a_node_for_as_long_as_a_step_may_need_it():
    first = {"at": 0, "do": "heal", "label": "first"}
    plan = core_plan(first, FIRE | {"when": AFTER}, chaos={"faults": ["kill"]})

    victims = {fault.step.nodes for seed in range(20) for fault in faults_of(plan, seed)}

    assert victims
    assert not any("node-000" in names for names in victims)


# after


def test_a_step_follows_the_last_node_that_notices_a_kill(play):
    record, failures = play(KILL, FIRE | {"when": AFTER}, FIRE | {"at": 2})

    assert failures == []
    assert follows(record, 1, max(at for at, *_, status in record.changes if status == FAILED))
    assert follows(record, 2, 2)


def test_a_step_follows_the_last_arrival_of_an_event_and_its_delay(play):
    cut = {"at": 0, "do": "partition", "nodes": C, "seconds": 3}
    first = FIRE | {"at": 1, "label": "first"}

    record, failures = play(cut, first, FIRE | {"when": AFTER | {"delay": "2s"}}, seconds=60)

    arrival = max(next(iter(record.events.values())).arrived.values())
    assert (failures, arrival > 3) == ([], True)
    assert follows(record, 2, arrival + 2 - 1e-9)


@pytest.mark.parametrize(
    ("first", "end"),
    [
        ({"do": "partition", "seconds": 2}, 3),
        ({"do": "partition"}, 5),
        ({"do": "pause", "seconds": 2}, 3),
        ({"do": "pause", "seconds": 20}, 5),
        ({"do": "tags", "tags": {"a": "b"}}, 1),
        ({"do": "expect", "alive": "all", "throughout": 2}, 3),
    ],
)
def test_a_step_follows_the_end_of_another(play, first, end):
    record, failures = play(KILL | first, FIRE | {"when": AFTER}, {"at": 5, "do": "heal"})

    assert failures == []
    assert follows(record, 1, end - 1e-9)


def test_a_condition_that_held_earlier_does_not_bring_a_step_forward(play):
    restart = {"at": 15, "do": "restart", "nodes": C}
    record, failures = play(KILL, restart, FIRE | {"at": 20, "when": AFTER | {"within": 0}})

    assert failures == []
    assert follows(record, 2, 20 - 1e-9)


def test_a_condition_that_comes_too_late_fails_the_plan_and_is_named(play):
    record, (failure,) = play(KILL, FIRE | {"at": 1, "when": AFTER | {"within": 1}})

    assert "steps[1] (fire at 1 s): it never began" in failure
    assert "until 2 s for the step 'first' to be complete" in failure
    assert record.events == {}


def test_nothing_follows_an_unmet_expectation(play):
    unmet = KILL | {"do": "expect", "nodes": A, "failed": B}
    record, failures = play(unmet, FIRE | {"when": AFTER}, seconds=3)

    assert (len(failures), record.events) == (2, {})


def test_a_chain_needs_no_times_and_all_leaves_out_who_has_stopped(play):
    steps = [
        KILL,
        {"do": "expect", "nodes": "all", "failed": C, "when": AFTER, "label": "seen"},
        {"do": "restart", "nodes": C, "when": {"after": "seen"}, "label": "back"},
        {"do": "fire", "nodes": C, "when": {"after": "back", "delay": 2}},
    ]

    record, failures = play(*steps)

    assert (failures, len(record.verdicts), len(record.events)) == ([], 2, 1)


def test_nodes_are_selected_at_the_steps_at(play):
    tags = {"at": 0, "do": "tags", "nodes": B, "tags": {"app": "web"}}
    later = tags | {"at": 2, "nodes": A}

    record, _ = play(KILL, tags, later, FIRE | {"at": 1, "nodes": "tag:app=web", "when": AFTER})

    assert [event.by[-3:] for event in record.events.values()] == ["001"]


def test_the_final_heal_waits_for_a_late_step(play):
    record, failures = play(KILL, FIRE | {"when": AFTER | {"within": 30, "delay": 5}}, seconds=2)

    assert (failures, len(record.events)) == ([], 1)


def test_a_late_fault_gets_its_seconds(play):
    pause = {"do": "pause", "nodes": B, "seconds": 3, "when": AFTER | {"within": 30}}

    record, failures = play(KILL, pause, seconds=2)

    assert (failures, record.deeds[-1].until - record.deeds[-1].at) == ([], pytest.approx(3))


def test_a_kill_ends_the_wait_for_a_long_pause(play):
    pause = {"do": "pause", "nodes": B, "seconds": 500, "when": AFTER}

    record, failures = play(KILL, pause, {"at": 20, "do": "kill", "nodes": B})

    assert (failures, record.length < 100) == ([], True)


def test_an_expectation_is_about_the_fire_that_waits_for_the_same_step(play):
    cut = {"at": 1, "do": "partition", "nodes": B, "seconds": 20}
    expect = {"do": "expect", "nodes": B, "event": "next", "within": 1, "when": AFTER}
    first = {"at": 2, "do": "tags", "nodes": A, "tags": {"a": "b"}, "label": "first"}

    record, _ = play(FIRE | {"at": 0}, cut, first, FIRE | {"when": AFTER | {"within": 9}}, expect)

    assert [verdict.met for verdict in record.verdicts] == [False]


def test_a_node_can_join_again_after_its_leave(play):
    join = {"do": "join", "nodes": C, "when": AFTER}

    record, failures = play(KILL | {"do": "leave"}, join)

    assert (failures, [len(lives) for lives in record.lives.values()]) == ([], [1, 1, 2])


def test_an_expectation_is_not_about_a_fire_that_waits_for_it(play):
    expect = {"do": "expect", "nodes": "all", "event": "next", "when": AFTER, "label": "seen"}

    _, failures = play(
        FIRE | {"at": 1, "label": "first"}, expect, FIRE | {"when": {"after": "seen"}}
    )

    assert failures == []


def test_a_check_of_all_warns_of_the_node_whose_start_it_waited_for(play):
    back = {"at": 3, "do": "restart", "nodes": C, "label": "back"}
    expect = {"at": 2, "do": "expect", "nodes": "all", "alive": A, "when": {"after": "back"}}

    record, _ = play(KILL, back, expect)

    (warning,) = record.warnings
    assert "-002, because a step that waits selects its nodes at its at" in warning


@pytest.mark.parametrize(("at", "warnings"), [(0, 1), (25, 0)])
def test_a_wait_that_shields_nodes_from_most_of_the_chaos_gets_a_warning(at, warnings):
    plan = core_plan(KILL, FIRE | {"at": at, "when": AFTER}, chaos={"faults": ["kill"]})

    assert len([doubt for doubt in doubts_about(plan) if "neither kills" in doubt]) == warnings


def test_the_table_of_steps_has_the_real_time():
    never = FIRE | {"when": AFTER | {"within": 0.5}}
    plan = core_plan(KILL, FIRE | {"when": AFTER}, never)
    record = run_virtual(plan, 1)

    _, (late, _, fired) = step_table(record, plan)

    assert fired[:2] == (f"{record.deeds[-1].at:.1f}", "fire next (after first)")
    assert late[3] == "NEVER BEGAN"


def test_a_sweep_varies_a_condition_but_cannot_leave_out_a_step_that_another_waits_for():
    pause = KILL | {"do": "pause", "seconds": 2}
    table = core_plan(pause, FIRE | {"when": AFTER, "label": "next"}).to_dict()

    assert Plan.parse(edited(table, {"steps.next.when.delay": "2s"})).steps[1].when.delay == 2
    with pytest.raises(PlanError, match="another step waits for it"):
        edited(table, {"steps.first.seconds": 0})


# On processes


def on_processes(folder, *steps, handler="true"):
    (folder / "a.json").write_text(json.dumps({"event_handlers": [f"user:deploy={handler}"]}))
    plan = {"nodes": 2, "seconds": 0.1, "agent_config": "a.json", "steps": steps}
    (folder / "plan.json").write_text(json.dumps(plan))
    command = [*SIMULATE_WITHOUT_PLOTS, "cluster", "plan.json", "--out", "out", "--json"]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def test_steps_follow_a_handler_a_step_and_a_command(tmp_path):
    handler = 'test "$GOSSIP_NODE" = node-000 || exec sleep 600'
    patient = {"within": 60}
    report = on_processes(
        tmp_path,
        {"at": 0, "do": "fire", "nodes": "node-000", "name": "deploy"},
        {"do": "restart", "nodes": "node-001", "label": "hit", "when": {"handler": "deploy"} | patient},
        {"do": "run", "nodes": "node-000", "command": ["touch", "a"], "when": {"after": "hit"} | patient},
        {"do": "run", "nodes": "all", "command": ["rm", "-f", "a"], "when": {"command": ["cat", "a"]} | patient},
        handler=handler,
    )  # fmt: skip

    assert (report["failures"], (tmp_path / "a").exists()) == ([], False)
    (run,) = (one for one in report["handler_runs"] if one["node"] == "node-001")
    starts = [one["began"] for one in report["waited"]]
    assert run["outcome"] == "interrupted"
    assert run["began"] < starts[0] < starts[1] < starts[2]


def test_a_handler_or_a_command_that_never_comes_fails_the_plan(tmp_path):
    report = on_processes(
        tmp_path,
        {"do": "kill", "nodes": "node-001", "when": {"handler": "deploy"}},
        {"do": "kill", "nodes": "node-001", "when": {"command": ["false"], "within": 0}},
    )

    assert sorted(problem.partition(" for ")[2] for problem in report["problems"]) == [
        "a handler for deploy (on node-001)",
        "the command false to succeed (exit status 1 on node-001)",
    ]
    assert report["deeds"] == []


def test_a_handler_that_has_ended_under_a_paused_agent_is_not_running(tmp_path):
    (tmp_path / "node-001").mkdir()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as handler:
        fact = {"key": "a", "run": [7, 1], "pid": handler.pid, "events": ["deploy"]}
        (tmp_path / "node-001/runs.jsonl").write_text(json.dumps(fact) + "\n")
        agent = SimpleNamespace(process=SimpleNamespace(running=True, pid=7))
        host = SimpleNamespace(name="node-001", agent=agent)
        runs = HandlerRuns(tmp_path)
        assert runs.is_handling(host, "deploy")

        handler.stdin.close()
        os.waitid(os.P_PID, handler.pid, os.WEXITED | os.WNOWAIT)

        assert not runs.is_handling(host, "deploy")
    assert not runs.is_handling(host, "deploy")  # the agent has resumed, and reaped it


@pytest.mark.slow
@pytest.mark.timeout(60)
def test_a_late_fault_that_cannot_be_undone_fails_the_plan_instead_of_holding_it(monkeypatch):
    apply, calls = SimulatedNetwork.apply, count(1)

    async def fail_at_the_end(network):
        await apply(network)
        if next(calls) == 2:
            raise OSError("the rules cannot be changed")

    monkeypatch.setattr(SimulatedNetwork, "apply", fail_at_the_end)
    cut = {"do": "partition", "nodes": B, "seconds": 2, "when": AFTER}

    record = run_virtual(agents_plan(KILL, cut), 1)

    assert any("the rules cannot be changed" in problem for problem in record.problems)
