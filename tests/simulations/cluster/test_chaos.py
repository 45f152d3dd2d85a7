"""Plans with ``[chaos]``: the random faults, the shortest failing plan, and the files that repeat them."""

import json
import shlex
import subprocess

import pytest

from simulations.__main__ import main
from simulations.cluster.faults import needs_machines
from simulations.cluster.results.record import Record
from simulations.cluster.virtual import run_virtual
from simulations.commands import cluster
from simulations.commands.campaign import on_all_cores
from simulations.plans.chaos import KINDS, START_TIME, draw, suspects
from simulations.plans.effects import check_effects, faults_of, with_faults
from simulations.plans.file import save_plan
from simulations.plans.plan import Plan, Step
from simulations.plans.shrink import Shortening
from simulations.reports import plots
from tests.support.pages import blocks, section
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.slow

FIRE = {"at": 1, "do": "fire", "nodes": "node-000", "name": "deploy"}
KEPT = {"at": 19, "do": "expect", "nodes": "all", "event": "deploy", "label": "kept"}


@pytest.fixture(autouse=True)
def _in_a_folder_without_plots(monkeypatch, tmp_path):
    monkeypatch.setattr(plots, "available", lambda: False)
    monkeypatch.chdir(tmp_path)


def saved(tmp_path, **data):
    (tmp_path / "plan.json").write_text(json.dumps({"nodes": 3, "seconds": 20} | data))
    return "plan.json"


def repeat_arguments(output):
    return shlex.split(output.partition("Repeat it with: gossip simulate ")[2].splitlines()[0])


def shortened(items, fails, **bound):
    search = Shortening(items, **bound)
    for candidate in search:
        search.report(same_failure=fails(set(candidate)))
    return search


@pytest.mark.parametrize("needed", [(), (0,), (19,), (3, 14), (0, 9, 10)])
def test_shortening_keeps_exactly_the_items_that_matter(needed):
    search = shortened(range(20), lambda items: items >= set(needed))

    assert (search.items, search.repeated, search.exhausted) == (needed, True, False)
    assert search.runs <= 2 + 10 * len(needed)


def test_shortening_tells_when_the_failure_does_not_repeat_or_the_bound_ends_it():
    once = shortened(range(9), lambda _items: False)
    bounded = shortened(range(9), lambda items: 0 in items, max_runs=3)

    assert (once.runs, once.repeated, len(once.items)) == (1, False, 9)
    assert (bounded.runs, bounded.exhausted, bounded.items) == (3, True, (0, 1, 2, 3, 4))


def test_drawn_faults_stay_in_their_window_and_on_their_nodes():
    seen = set()
    for seed in range(200):
        free_at = {"east-0": 0, "east-1": 0}
        for fault in draw(seed, list(free_at), KINDS, 5, 40, others=["west-0"]):
            seen.add(fault.kind)
            end = fault.at + fault.seconds + START_TIME * (fault.step.do in {"kill", "restart"})
            assert 5 < fault.at < end <= 40 + 1e-9
            assert all(free_at[name] <= fault.at for name in fault.nodes)
            if fault.step.do in {"kill", "restart", "pause"}:
                free_at |= dict.fromkeys(fault.nodes, end)
    assert seen == set(KINDS)


def test_no_partition_is_drawn_when_the_other_side_may_be_stopped():
    assert not draw(1, ["a"], ["partition"], 0, 60, others=["b"], spared=[("b", 0, 60)])


@pytest.mark.any_seed
@pytest.mark.parametrize("seed", range(8))
def test_drawn_faults_leave_the_plans_own_steps_their_nodes(seed):
    plan = Plan.parse({"nodes": 3, "seconds": 45, "chaos": {"faults": ["kill", "restart"]}, "steps": [
        FIRE | {"at": 8}, FIRE | {"at": 14, "nodes": "random:2"},
        {"at": 20, "do": "kill", "nodes": "last:1"}, {"at": 30, "do": "restart", "nodes": "dead:1"},
        FIRE | {"at": 40, "nodes": "all"},
    ]})  # fmt: skip
    drawn = with_faults(plan, faults_of(plan, seed))

    check_effects(drawn)
    record = run_virtual(drawn, seed)

    whom = {deed.step: deed.whom for deed in record.deeds}
    assert len(drawn.steps) > len(plan.steps)
    assert not record.failed_steps
    assert (whom[2], whom[3], len(whom[4])) == (("node-002",), ("node-002",), 3)


@pytest.mark.parametrize(
    ("chaos", "text"),
    [
        ({"faults": ["partiton"]}, "did you mean 'partition'?"),
        ({"faults": ["border"]}, "border needs two or more datacenters"),
        ({"faults": []}, "chaos.faults is empty"),
        ({"faults": "kill"}, "not a list such as"),
        ({"until": 21}, "not a window within the plan's 20 s"),
        ({"from": 9, "until": 9}, "not a window"),
        ({"from": -1}, "not a window"),
        ({"untill": 3}, "did you mean 'until'?"),
        *[({"nodes": bad}, "among the initial nodes") for bad in ("x", "dead:1", "last:4", [])],
    ],
)
def test_invalid_chaos_is_refused_before_anything_starts(tmp_path, capsys, chaos, text):
    assert main(["cluster", saved(tmp_path, chaos=chaos)]) == 2

    assert text in capsys.readouterr().err
    assert not (tmp_path / "reports").exists()


@pytest.mark.parametrize("kind", ["machine", "power"])
def test_a_drawn_machine_dies_as_a_whole_and_returns_with_its_memory(kind):
    programs = [{"name": "app", "command": ["true"]}]
    plan = Plan.parse({"programs": programs, "chaos": {"faults": [kind], "program": "app"}})
    fault = faults_of(plan, 1)[0]

    drawn = with_faults(plan, [fault])

    common = {"nodes": fault.step.nodes}
    assert [step.to_dict() for step in drawn.steps] == [
        {"at": fault.at, "do": "kill", kind: True, **common},
        {"at": round(fault.at + fault.seconds, 1), "do": "restart", "with_memory": True, **common},
    ]
    assert str(fault).split()[1] == kind
    assert drawn.network == "isolated"
    assert needs_machines(plan) == f"chaos.faults: {kind}"


@pytest.mark.parametrize(
    ("nodes", "sides"), [("all", {"dc:east", "dc:west", "dc:north"}), ("west-001", {"dc:west"})]
)
def test_a_border_is_an_ordinary_partition_of_one_datacenter(nodes, sides):
    chaos = {"faults": ["border"], "nodes": nodes}
    plan = Plan.parse({"datacenters": {"east": 2, "west": 2, "north": 1}, "chaos": chaos})

    faults = [fault for seed in range(5) for fault in faults_of(plan, seed)]

    drawn = with_faults(plan, faults)
    check_effects(drawn)
    assert needs_machines(plan) == "chaos.faults: border"
    assert {(step.do, step.nodes) for step in drawn.steps} == {("partition", s) for s in sides}
    assert str(faults[0]).split()[1:3] == ["border", faults[0].step.nodes]
    assert suspects(faults[:1], [(faults[0].at, "west-000")]) == faults[:1]


def test_no_border_is_drawn_when_the_other_datacenter_may_be_stopped():
    assert not draw(1, ["east-0", "west-0"], ["border"], 0, 60, spared=[("west-0", 0, 60)])


def test_a_dead_machine_is_found_and_shrunk_in_virtual_time(tmp_path, capsys):
    alive = {"at": 0, "do": "expect", "nodes": "node-000", "alive": "all", "throughout": 40}
    chaos = {"faults": ["machine"], "nodes": "last:2"}

    assert main(["run", saved(tmp_path, seconds=40, chaos=chaos, steps=[alive])]) == 1

    assert "  machine    node-00" in capsys.readouterr().out.partition("One fault is enough:")[2]
    _, kill, _ = Plan.load(tmp_path / "reports/run/smallest.toml").steps
    assert kill.machine


@pytest.mark.parametrize(
    ("command", "text"),
    [
        ("run", "chaos.faults: power needs a real disk"),
        ("cluster", "chaos.faults: the power cannot be cut here"),
    ],
)
def test_power_without_a_disk_to_cut_is_refused_before_the_search(
    tmp_path, capsys, monkeypatch, command, text
):
    monkeypatch.setattr("os.geteuid", lambda: 1000)

    assert main([command, saved(tmp_path, chaos={"faults": ["pause", "power"]})]) == 2

    assert text in capsys.readouterr().err
    assert not list(tmp_path.rglob("drawn.toml"))


def test_chaos_and_shrink_are_never_ignored(tmp_path, capsys):
    assert main(["compare", saved(tmp_path, chaos={})]) == 2
    assert main(["cluster", saved(tmp_path), "--shrink"]) == 2

    errors = capsys.readouterr().err
    assert "chaos is for the commands run and cluster" in errors
    assert "the plan has no [chaos]" in errors


def test_a_written_plan_loads_as_the_same_plan_with_the_same_folder(tmp_path):
    text = 'a "b" \\ \n\x7f é \U0001f600'
    plan = Plan.parse({
        "name": text, "settings": {"tags": {text: text}, "probe_interval": 2.5}, "chaos": {},
        "programs": [{"name": "app", "command": ["./app", text], "env": {"A.B": text}}],
        "steps": [FIRE, KEPT],
    }, tmp_path)  # fmt: skip

    save_plan(plan, tmp_path / "a" / "b" / "plan.toml")

    loaded = Plan.load(tmp_path / "a" / "b" / "plan.toml")
    assert loaded == plan
    assert loaded.folder.resolve() == tmp_path.resolve()


def test_the_manuals_plan_is_shortened_and_both_written_plans_fail_again(tmp_path, capsys):
    (text,) = blocks("toml", section("reference/plans", "Chaos"))
    (tmp_path / "chaos.toml").write_text(text)
    own, folder = Plan.load(tmp_path / "chaos.toml"), tmp_path / "reports" / "run"

    assert main(["run", "chaos.toml", "--seeds", "50", "--jobs", "1"]) == 1

    output = capsys.readouterr().out
    (shown,) = blocks("text", section("reference/plans", "Chaos"))
    assert shown in output
    report = json.loads((folder / "report.json").read_text())
    smallest = Plan.load(folder / "smallest.toml")
    assert smallest.steps[: len(own.steps)] == own.steps
    assert report["plan"] == smallest.to_dict()
    assert len(report["deeds"]) < len(Plan.load(folder / "drawn.toml").steps) - 1
    command, path, *seed = repeat_arguments(output)
    assert main([command, path, *seed]) == 1
    assert report["failures"][0] in capsys.readouterr().out
    assert main([command, str(folder / "drawn.toml"), *seed]) == 1


def test_seeds_that_pass_count_their_faults_and_remove_an_earlier_result(tmp_path, capsys):
    (tmp_path / "smallest.toml").write_text("old")
    path = saved(tmp_path, chaos={"faults": ["kill", "partition"]})

    assert main(["run", path, "--seeds", "2", "--jobs", "1", "--json", "--out", "."]) == 0

    chaos = json.loads(capsys.readouterr().out)["chaos"]
    assert chaos["seeds"] == 2
    assert min(chaos["happened"].values()) > 0
    assert not (tmp_path / "smallest.toml").exists()


def test_a_fault_that_touches_no_packet_is_not_counted_and_proves_nothing(tmp_path, capsys):
    assert main(["run", saved(tmp_path, nodes=1, chaos={"faults": ["loss"]}), "--json"]) == 1

    report = json.loads(capsys.readouterr().out)
    assert report["chaos"]["drawn"] > 0
    assert report["chaos"]["happened"] == {"loss": 0}
    assert "no random fault happened" in report["failures"][0]


def test_a_step_that_did_not_work_or_dropped_nothing_had_no_effect():
    record, step = Record("processes"), Step(at=1, do="loss", rate=0.1, nodes="a")
    for number in range(3):
        record.did(1, 2, "loss", ["a"], number)
    record.idle.add(1)
    record.step_failed(2, step, "no")

    assert [record.had_effect(number, step) for number in range(4)] == [True, False, False, False]


def test_the_lowest_failing_seed_is_the_first_failure_in_any_order(monkeypatch):
    results = [(seed, "bad" * (seed > 1)) for seed in (4, 1, 2, 0, 3)]
    monkeypatch.setattr("simulations.commands.campaign.in_processes", lambda *_, **__: results)

    assert on_all_cores(str, range(5), 2, str, fail_fast=True) == ["", "", "bad"]


@pytest.mark.parametrize(
    ("then", "status", "text"),
    [(None, 1, "The failure did not repeat"), (KeyboardInterrupt, 130, "Its faults:")],
)
def test_a_failure_is_reported_when_shortening_finds_nothing(  # noqa: PLR0917
    tmp_path, capsys, monkeypatch, then, status, text
):
    runs = []

    def fails_once(plan, *_args, seed, **_options):
        runs.append(plan)
        if len(runs) > 1 and then:
            raise then
        record = run_virtual(plan, seed)
        record.problems += ["bad luck"] * (len(runs) == 1)
        return record

    monkeypatch.setattr(cluster, "run_processes", fails_once)
    path = saved(tmp_path, chaos={"faults": ["pause"]})

    assert main(["cluster", path, "--seed", "1", "--seeds", "3", "--shrink"]) == status

    output = capsys.readouterr().out
    assert text in output
    assert len(runs) == 2
    assert repeat_arguments(output) == ["cluster", "reports/cluster/drawn.toml", "--seed", "1"]
    assert not (tmp_path / "reports/cluster/smallest.toml").exists()


def test_a_program_that_keeps_a_stale_pid_file_is_shortened_to_one_restart(tmp_path):
    (tmp_path / "app.sh").write_text(
        'cd "$GOSSIP_FOLDER"; test -e pid || echo $$ > pid; exec sleep 600'
    )
    check = ["sh", "-c", 'kill -0 "$(cat "$GOSSIP_FOLDER/pid")"']
    path = saved(
        tmp_path, nodes=1, seconds=4, chaos={"faults": ["pause", "restart"], "from": 0.5},
        programs=[{"name": "app", "command": ["sh", "app.sh"]}],
        steps=[{"at": 4, "do": "expect", "nodes": "node-000", "command": check, "label": "pid"}],
    )  # fmt: skip

    def simulate(*arguments):
        command = [*SIMULATE_WITHOUT_PLOTS, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=150, check=False)

    found = simulate("cluster", path, "--seed", "45", "--shrink", "--jobs", "2")

    assert found.returncode == 1, found.stdout + found.stderr
    assert "One fault is enough (2 of 2 runs)" in found.stdout
    assert (tmp_path / "reports/cluster/node-000.app.log").exists()
    again = simulate(*repeat_arguments(found.stdout))
    assert again.returncode == 1
    assert "FAILED: expectation pid" in again.stdout
