"""A search on processes: its network, the faults that it blames, the files that it keeps, and its jobs."""

import asyncio
import hashlib
import json
import os
import signal
import sys
import time
from itertools import count
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.campaign.faults import Faults
from simulations.commands import cluster, process_runs
from simulations.commands.consistency import duration
from simulations.local.jobs import Jobs
from simulations.local.keeper import descendants, status_of
from simulations.local.lateness import MAX_STALL, Lateness
from simulations.local.wait import eventually
from simulations.plans.chaos import DEFAULT_KINDS, draw
from simulations.plans.effects import check_effects, faults_of, with_faults
from simulations.plans.plan import Plan, PlanError
from simulations.plans.shrink import Shortening
from simulations.reports import plots
from simulations.reports.junit import Case
from tests.simulations.cluster.test_chaos import saved, shortened
from tests.simulations.cluster.test_verdicts import recorded

pytestmark = pytest.mark.slow

APP = {"name": "app", "command": ["sleep", "600"]}
WORKLOAD = {"write": ["true"], "read": ["true"]}
PLAN = {"nodes": 3, "seconds": 20, "chaos": {"faults": ["partition"], "end_early": True}}
FAULTS = faults_of(Plan.parse(PLAN), 1)
GUILTY = FAULTS[0]
(GUILTY_STEP,) = GUILTY.steps()
OUT = Path("reports/cluster")


@pytest.fixture(autouse=True)
def _in_a_folder_without_plots(monkeypatch, tmp_path):
    monkeypatch.setattr(plots, "available", lambda: False)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def search(monkeypatch, tmp_path, capsys):
    """Run ``cluster`` without processes. `judge` gets each run's steps and seed, and returns its cases."""

    def run(judge, *flags):
        plans = []

        def run_processes(plan, _table, *, logs, seed, **_options):
            plans.append(plan)
            record = recorded()
            record.logs = {("node-000", ""): logs / "node-000.log"}
            record.files = ["shared"]
            record.warnings = ["too few writes"] if seed == 0 else []
            (logs / "shared").mkdir()
            for name in ("node-000.log", "shared/data"):
                (logs / name).write_text(f"seed {seed}, {len(plan.steps)} steps")
            record.judged = judge(plan.steps, seed)
            return record

        monkeypatch.setattr(cluster, "router_for", lambda _plan: None)
        monkeypatch.setattr(cluster, "run_processes", run_processes)
        monkeypatch.setattr(process_runs, "judge", lambda _plan, record: record.judged)
        assert main(["cluster", saved(tmp_path, **PLAN), "--seed", "1", *flags]) == 1
        return capsys.readouterr().out, plans

    return run


def failure(reason="lost", result="failure", moments=()):
    return Case("writes", "writes", result, f"writes: {reason}", reason=reason, moments=moments)


def loses_writes(steps, _seed):
    return [failure(moments=[(GUILTY.at, GUILTY.nodes[0])])] if GUILTY_STEP in steps else []


def test_all_runs_and_written_plans_have_the_same_network(search):
    _, plans = search(loses_writes, "--shrink")

    written = [Plan.load(OUT / name) for name in ("drawn.toml", "smallest.toml")]
    assert {plan.network for plan in plans + written} == {"isolated"}
    assert with_faults(Plan.parse({"chaos": {"faults": ["kill"]}}), ()).network == "auto"


def test_the_fault_that_the_evidence_points_at_is_tried_first(search):
    _, plans = search(loses_writes, "--shrink")

    assert [plan.steps for plan in plans[1:]] == [(GUILTY_STEP,), (), (GUILTY_STEP,)]


@pytest.mark.parametrize("jobs", ["1", "3"])
def test_the_first_failure_is_kept_beside_the_smallest(search, jobs):
    output, _ = search(loses_writes, "--shrink", "--jobs", jobs)

    assert f"\nOne fault is enough (2 of 2 runs):  {GUILTY}\n" in output
    for text in (output, (OUT / "report.md").read_text()):
        assert text.index("writes: lost") < text.index("random faults happened")
    for folder, steps in ((OUT, 1), (OUT / "first-failure", len(FAULTS))):
        assert len(json.loads((folder / "report.json").read_text())["plan"]["steps"]) == steps
        assert (folder / "node-000.log").read_text() == f"seed 1, {steps} steps"
        assert (folder / "shared/data").read_text() == f"seed 1, {steps} steps"


def test_the_next_search_removes_the_earlier_ones_files_and_no_others(search):
    search(loses_writes, "--shrink")
    (OUT / "notes.txt").touch()

    search(loses_writes)

    assert not (OUT / "first-failure").exists()
    assert (OUT / "notes.txt").exists()


@pytest.mark.parametrize(
    "other", [[failure("crash")], [failure(), failure("crash")], [failure(result="error")]]
)
def test_a_try_with_another_failure_is_rejected(search, other):
    last = FAULTS[-1]

    output, _ = search(
        lambda steps, _: [failure()] if last.steps()[0] in steps else other, "--shrink"
    )

    assert Plan.load(OUT / "smallest.toml").steps == (last.steps()[0],)
    assert "does not pass without random faults either" in output


def test_a_suspect_is_not_blamed_for_a_failure_that_needs_no_fault(search):
    output, _ = search(lambda _, seed: loses_writes([GUILTY_STEP], seed), "--shrink")

    assert "It fails without any random fault" in output


def test_a_result_that_does_not_repeat_is_not_called_enough(search):
    runs = count()

    output, _ = search(lambda *run: loses_writes(*run) if next(runs) < 2 else [], "--shrink")

    assert "It fails only sometimes (1 of 4 runs)" in output


def test_an_error_is_not_shrunk(search):
    output, plans = search(lambda *_: [failure("undecided", "error")], "--shrink")

    assert len(plans) == 1
    assert "No verdict at seed 1" in output


def test_one_item_is_found_although_two_others_fail_together():
    assert shortened(range(3), lambda items: 2 in items or items == {0, 1}).items == (2,)


def test_all_runs_that_confirm_a_suspect_can_start_at_once():
    shortening = Shortening("abc", suspects="cb", confirm=True)
    next(iter(shortening))

    assert list(shortening.forecast()) == [("c",), (), ("c",)]


def test_after_a_wrong_suspect_the_others_start_at_once():
    shortening = Shortening("abc", suspects="cba", confirm=True)
    candidates = iter(shortening)
    next(candidates)
    shortening.report(same_failure=False)
    next(candidates)

    assert list(shortening.forecast())[:3] == [("b",), ("a",), ("a", "b", "c")]


def test_jobs_report_the_lowest_failing_seed_and_stop_the_higher_ones(search):
    os.mkfifo("turn")

    def judge(_steps, seed):
        if seed == 1:
            Path("turn").read_text()
        elif seed == 2:
            Path("turn").write_text("")
        elif seed == 3:
            signal.pause()
        return [failure()] if seed else []

    before = set(descendants())

    output, _ = search(judge, "--seed", "0", "--seeds", "9", "--jobs", "4")

    assert "Run 1 of 9, seed 0. Passed" in output
    assert "Failed at seed 1, number 2 of 9" in output
    assert (OUT / "node-000.log").read_text().startswith("seed 1,")
    assert json.loads((OUT / "report.json").read_text())["warnings"] == ["Seed 0: too few writes"]
    assert set(descendants()) <= before


def test_a_job_that_cannot_start_leaves_its_logs(search):
    def never_ready(*_run):
        raise RuntimeError("never ready")

    output, _ = search(never_ready, "--seeds", "2", "--jobs", "2")

    assert "seed 1. No verdict" in output
    assert (OUT / "node-000.log").exists()


def test_a_job_that_dies_is_an_error(tmp_path):
    jobs = Jobs(lambda *_: signal.raise_signal(signal.SIGKILL), 2, tmp_path, print)

    with jobs, pytest.raises(RuntimeError, match="status -9 and no result"):
        jobs.first_of([1])


@pytest.mark.parametrize(("number", "status"), [(signal.SIGINT, 130), (signal.SIGKILL, -9)])
async def test_a_signal_leaves_nothing_of_the_jobs(tmp_path, number, status):
    script = 'echo "$GOSSIP_SHARED" > new.$$; mv new.$$ started.$$; exec sleep 600'
    path = saved(tmp_path, nodes=1, seconds=600, programs=[APP | {"command": ["sh", "-c", script]}])
    command = [sys.executable, "-m", "simulations", "cluster", path, "--seeds=2", "--jobs=2"]
    process = await asyncio.create_subprocess_exec(*command, start_new_session=True)
    try:
        await eventually(lambda: len(list(tmp_path.glob("started.*"))) == 2, within=90)
        pids = descendants(process.pid)
    finally:
        os.killpg(process.pid, number)

    assert await process.wait() == status
    await eventually(lambda: all(status_of(pid)[0] in b"XZ" for pid in pids), within=30)
    assert not any(Path(file.read_text()).parent.exists() for file in tmp_path.glob("started.*"))


async def test_the_probe_notices_that_it_did_not_run():
    with Lateness() as lateness:
        await eventually(lambda: status_of(lateness.probe.pid)[0] == b"S", within=30)
        lateness.probe.send_signal(signal.SIGSTOP)
        await eventually(lambda: status_of(lateness.probe.pid)[0] == b"T", within=30)
        began = time.time()
        await asyncio.sleep(2 * MAX_STALL)  # the stall itself
        lateness.probe.send_signal(signal.SIGCONT)

    assert "too busy to trust the verdict" in lateness.warning(began, 60)


@pytest.mark.parametrize(
    ("factors", "warns"), [([1, 9, 1], False), ([9], False), ([9, 1, 9], True)]
)
def test_lasting_slowness_during_the_plan_is_a_warning_too(factors, warns):
    lateness = Lateness()
    lateness.stalls = [(-9, 8), (5, 0.2)]
    lateness.slowdowns = list(enumerate(factors))

    assert bool(lateness.warning(0, 10)) is warns


def test_a_busy_machine_is_reported_with_one_job(search, monkeypatch):
    monkeypatch.setattr(Lateness, "warning", lambda *_: "too busy")

    search(loses_writes)

    assert json.loads((OUT / "report.json").read_text())["warnings"] == ["too busy"]


def test_seeds_draw_the_faults_that_they_drew_in_0_4_0():
    def as_then(step):
        return {key: value for key, value in step.to_dict().items() if key != "allow_no_packets"}

    def digest(draws):
        steps = [[as_then(s) for fault in faults for s in fault.steps()] for faults in draws]
        return hashlib.sha256(json.dumps(steps, sort_keys=True).encode()).hexdigest()[:16]

    plan = Plan.parse(
        {"nodes": 3, "seconds": 50, "chaos": {"from": 14, "until": 34}, "programs": [APP]}
    )
    kinds = (*DEFAULT_KINDS, "kill", "cut", "delay", "duplicate", "reorder")
    as_the_fixture = (draw(seed, ["a", "b"], kinds, 0, 60, others=["c"]) for seed in range(200))

    assert digest(faults_of(plan, seed) for seed in range(200)) == "2cbc5ccefab15988"
    assert digest(as_the_fixture) == "99c517bdda0734fa"


@pytest.mark.parametrize(
    ("chaos", "low", "high"), [({}, 0.05, 0.25), ({"end_early": False}, 0.6, 0.8)]
)
def test_with_a_workload_few_partitions_last_to_the_end(chaos, low, high):
    plan = Plan.parse({"nodes": 3, "seconds": 20, "workload": WORKLOAD, "chaos": chaos})

    ends = [f.over_at for s in range(200) for f in faults_of(plan, s) if f.kind == "partition"]

    assert low < sum(end > 19.85 for end in ends) / len(ends) < high
    assert Plan.parse(plan.to_dict()) == plan


def test_chaos_hits_one_program_where_and_while_it_runs():
    plan = Plan.parse({
        "programs": [APP | {"nodes": "last:2"}],
        "chaos": {"program": "app", "faults": ["kill", "pause", "restart", "partition"]},
        "steps": [{"at": 30, "do": "kill", "nodes": "node-004", "program": "app"}],
    })  # fmt: skip
    for seed in range(30):
        drawn = with_faults(plan, faults_of(plan, seed))
        check_effects(drawn)
        for step in drawn.steps[1:]:
            assert step.program == ("" if step.do == "partition" else "app")
            assert set(step.names()) <= ({"node-003", "node-004"} if step.at < 30 else {"node-003"})


@pytest.mark.parametrize(
    ("chaos", "text"),
    [
        ({"program": "ap"}, "did you mean 'app'"),
        ({"program": "app", "nodes": "node-000"}, "on which app runs"),
        ({"end_early": 1}, "not true or false"),
    ],
)
def test_a_wrong_aim_is_refused(chaos, text):
    with pytest.raises(PlanError, match=text):
        Plan.parse({"programs": [APP | {"nodes": "last:2"}], "chaos": chaos})


@pytest.mark.parametrize("command", ["run", "compare"])
def test_virtual_time_refuses_a_workload(tmp_path, capsys, command):
    assert main([command, saved(tmp_path, workload=WORKLOAD)]) == 2
    assert "has a [workload], which cannot run in virtual time" in capsys.readouterr().err


def test_run_checks_the_one_history_that_it_reports(tmp_path, capsys, monkeypatch):
    kills = []
    do = Faults.do

    def spy(faults, step, number=0):
        if step.label:
            world = faults.world
            kills.append((len(world.hosts["node-004"].statuses()), world.watch is not None))
        do(faults, step, number)

    monkeypatch.setattr(Faults, "do", spy)
    path = saved(
        tmp_path, nodes=5, steps=[{"at": 0, "do": "kill", "nodes": "last:1", "label": "own"}]
    )

    assert main(["run", path, "--json"]) == 0

    report = json.loads(capsys.readouterr().out)
    assert kills == [(5, True)]
    assert "L1" in report["results"][0]["times"], "the calm phase ran"
    assert len(report["deeds"]) == 1, "and is not in the record"


def test_consistency_takes_the_durations_of_plans():
    assert [duration(text) for text in ("1m30s", "0.5h", "60s")] == [90, 1800, 60]


def test_the_page_has_one_command_and_links_to_the_first_failure(search):
    search(loses_writes, "--shrink")

    page = (OUT / "report.html").read_text()
    assert page.count("gossip simulate cluster") == 1
    assert 'href="./first-failure/report.html"' in page
