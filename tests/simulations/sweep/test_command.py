"""``gossip simulate sweep`` on this machine: its rows, its folder, and how it stops and resumes."""

import errno
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from agent import cli
from gossip import __version__
from gossip.system.extras import install_hint
from simulations.__main__ import main
from simulations.campaign.campaign import Checks
from simulations.cluster.results.samples import measure
from simulations.cluster.virtual import run_virtual
from simulations.local.lateness import Lateness
from simulations.plans.plan import Plan
from simulations.sweep import local
from simulations.sweep.folder import Folder
from simulations.sweep.task import Outcome
from tests.support import no_namespaces
from tests.support.agents import eventually
from tests.support.pages import page
from tests.support.prerequisites import require_machines, require_own_sockets
from tests.support.processes import SIMULATE_WITHOUT_PLOTS, is_alive, pid_in
from tests.support.sweeps import PLAN, rows_in, write_plan

OUT = Path("out")
ON_LOOPBACK = {"nodes": 2, "seconds": 2, "steps": PLAN["steps"][1:]}


@pytest.fixture(autouse=True)
def in_a_folder_with_a_plan(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_plan(tmp_path)


class FakeRuns:
    """Replaces each run. `during` may disturb it, in the run's own process."""

    def __init__(self):
        self.during = lambda _task: None
        self._log = Path("begun").absolute()
        self._log.touch()

    def __call__(self, task):
        with self._log.open("a") as log:
            log.write(f"{task.seed}\n")
        self.during(task)
        return Outcome("passed", {"false_alarms": task.combination.plan().nodes, "busy": 0})

    def take_seeds(self):
        """Return the seeds that have begun since the last call."""
        seeds = sorted(map(int, self._log.read_text().split()))
        self._log.write_text("")
        return seeds


@pytest.fixture
def runs(in_a_folder_with_a_plan, monkeypatch):
    monkeypatch.setattr(local, "run", fake := FakeRuns())
    return fake


def sweep(*options, plan="plan.json"):
    return main(["sweep", plan, "--out=out", "--seeds=2", "--jobs=1", "--no-plots", *options])


def column(name, file="runs.csv"):
    return [row[name] for row in rows_in(OUT / file)]


def files_in(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


# Rows


def test_a_virtual_row_has_the_figures_of_run_with_its_values_and_seed(capsys):
    assert sweep("--vary=nodes=3,4", "--seed=7", "--jobs=2") == 0

    rows = rows_in(OUT / "runs.csv")
    assert [tuple(row.values())[:3] for row in rows] == [
        ("virtual", nodes, seed) for nodes in "34" for seed in "78"
    ]
    plan = Plan.parse(PLAN | {"nodes": 4})
    figures = measure(run_virtual(plan, 8, checks=Checks(plan, 8, replay="")))
    assert {name: float(rows[3][name]) if rows[3][name] else None for name in figures} == figures
    assert 0 < figures["kill_all_s"] < 4
    assert re.search(r"^4 +2 +[\d.]+ m?s ", capsys.readouterr().out, re.MULTILINE)


def test_a_run_that_fails_an_expectation_is_kept_with_its_never(capsys):
    expect = {"at": 1, "do": "expect", "nodes": "first:1", "failed": "dead:1", "within": 0.05}
    back = {"at": 1.1, "do": "restart", "nodes": "dead:1"}
    write_plan(Path(), steps=[*PLAN["steps"], expect, back])

    assert sweep("--seeds=1") == 0

    [row] = rows_in(OUT / "runs.csv")
    assert (row["status"], row["kill_all_s"]) == ("failed", "inf")
    assert float(row["kill_all_s_at_least"]) == pytest.approx(0.1)
    assert "was unmet" in row["problem"]
    assert "1 of 1 run failed a check of the plan" in capsys.readouterr().err


def test_a_partition_has_its_time_to_recover():
    cut = {"at": 0, "do": "partition", "label": "cut", "nodes": "last:1", "seconds": 1}
    write_plan(Path(), seconds=5, steps=[cut])

    assert sweep("--seeds=1", "--vary=steps.cut.seconds=4") == 0

    assert 0 < float(*column("partition_recovery_s")) < 90


def test_a_run_that_raises_is_reported_as_unmeasured(monkeypatch, capsys):
    def fail(*_arguments):
        raise RuntimeError("the nodes did not join")

    monkeypatch.setattr("simulations.sweep.run.run_virtual", fail)

    assert sweep() == 1

    assert column("status") == ["unmeasured"] * 2
    assert column("figure", "summary.csv") == []
    assert "seed 1: the nodes did not join" in capsys.readouterr().err


def test_a_killed_run_costs_no_other_and_is_tried_again(runs, capsys):
    runs.during = lambda task: task.seed == 2 and os.kill(os.getpid(), signal.SIGKILL)

    assert sweep("--seeds=3") == 1
    assert column("false_alarms") == ["3", "", "3"]
    assert "1 of 3 runs could not be measured" in capsys.readouterr().err

    runs.during = lambda _task: None
    assert sweep("--seeds=3") == 0
    assert runs.take_seeds() == [1, 2, 2, 3]


def test_format_json_before_the_subcommand_prints_only_the_document(runs, monkeypatch, capsys):
    arguments = "simulate --format=json sweep plan.json --seeds=1 --vary=nodes=5 --no-plots"
    monkeypatch.setattr(sys, "argv", ["gossip", *arguments.split()])

    assert cli.main() == 0

    document = json.loads(capsys.readouterr().out)
    assert [(run["nodes"], run["kill_all_s"]) for run in document["runs"]] == [(5, None)]
    assert document["summary"][0]["mean"] == 5


def test_the_manual_explains_every_column_and_field(runs, capsys):
    sweep("--json")

    document = json.loads(capsys.readouterr().out)
    names = {*document["columns"], *document["summary"][0], *document}
    names -= json.loads((OUT / "sweep.json").read_text()).keys()
    words = set(re.findall(r"`(\w+)`", page("reference/sweeps")))
    names = {re.sub(r"^step_.+_s$", "step_LABEL_s", name) for name in names}
    assert {re.sub(r"\w+_s(?=_at_least)", "NAME", name) for name in names} <= words


def test_only_figures_with_something_to_show_get_a_plot(runs):
    assert main(["sweep", "plan.json", "--out=out", "--seeds=1"]) == 0

    assert {path.name for path in OUT.glob("*.??g")} == {
        "passed.png", "passed.svg", "false_alarms.png", "false_alarms.svg",
    }  # fmt: skip
    assert (OUT / "report.html").read_text().count("data:image/png") == 2

    assert sweep("--vary=nodes=4") == 0
    assert list(OUT.glob("*.??g")) == []


def test_without_matplotlib_the_tables_and_the_report_are_written(runs, monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "matplotlib", None)

    assert main(["sweep", "plan.json", "--out=out", "--seeds=1"]) == 0

    assert install_hint("sim") in capsys.readouterr().err
    assert "matplotlib is not installed" in (OUT / "report.html").read_text()


@pytest.mark.system
def test_other_commands_still_run_beside_a_users_csv_py_and_secrets_py(tmp_path):
    for name in ("csv", "secrets"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit('a script of the user has run')")

    command = [sys.executable, "-m", "simulations", "plan", "17"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert (done.returncode, done.stderr) == (0, "")


def test_without_dask_a_scheduler_is_refused(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "distributed", None)

    assert sweep("--scheduler=tcp://127.0.0.1:1") == 2

    assert install_hint("dask") in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--out=", "--scheduler=", "--on=", "--on=real"])
def test_an_empty_or_unknown_option_is_bad_usage(option):
    with pytest.raises(SystemExit, match="2"):
        sweep(option)


# Resuming


def test_more_seeds_and_values_add_only_their_runs(runs):
    sweep("--vary=nodes=3")
    runs.take_seeds()

    assert sweep("--vary=nodes=3,4", "--seeds=3") == 0

    assert runs.take_seeds() == [1, 2, 3, 3]
    assert column("false_alarms") == list("333444")


def test_a_folder_with_the_name_of_an_included_plan_resumes(runs):
    assert sweep("--out=loss", "--seeds=1", plan="loss") == 0
    assert sweep("--out=loss", plan="loss") == 0

    assert runs.take_seeds() == [1, 2]


def test_an_edited_plan_gets_none_of_the_old_rows(runs):
    sweep("--seeds=3")
    write_plan(Path(), nodes=5)

    assert sweep() == 0

    assert column("false_alarms") == ["5", "5"]


def test_other_code_gets_none_of_the_old_rows(runs, monkeypatch):
    sweep()
    monkeypatch.setattr("simulations.sweep.task.build", lambda: f"{__version__}+other")

    assert sweep() == 0

    assert runs.take_seeds() == [1, 1, 2, 2]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_a_signal_stops_the_run_keeps_the_finished_ones_and_the_command_resumes(runs, number):
    def interrupt(task):
        if task.seed == 3:
            Path("pid").write_text(str(os.getpid()))
            os.kill(os.getppid(), number)
            os.kill(os.getppid(), number)  # as when a program passes on the terminal's signal
            time.sleep(600)

    runs.during = interrupt
    before = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    try:
        assert sweep("--seeds=4") == 130
    finally:
        signal.signal(signal.SIGHUP, before)

    assert not is_alive(int(Path("pid").read_text()))
    assert column("seed") == ["1", "2"]
    assert "2 of 4 runs are still to do" in (OUT / "report.html").read_text()
    runs.during = lambda _task: None
    assert sweep("--seeds=4") == 0
    assert runs.take_seeds() == [1, 2, 3, 3, 4]


def test_a_full_disk_stops_the_sweep_and_half_a_line_costs_only_its_run(runs, monkeypatch, capsys):
    real_open = Path.open

    def full(path, mode="r", *arguments, **options):
        if path.name == "runs.jsonl" and mode == "a" and path.exists():
            with real_open(path, "a") as file:
                file.write('\n["half')
            raise OSError(errno.ENOSPC, "No space left on device")
        return real_open(path, mode, *arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(Path, "open", full)
        assert sweep("--seeds=3") == 1
    assert "runs.jsonl cannot be written: No space left" in capsys.readouterr().err

    assert sweep("--seeds=3") == sweep("--seeds=3") == 0
    assert runs.take_seeds() == [1, 2, 2, 3]


# The folder


def test_the_folder_records_the_plan_the_command_and_the_version(runs):
    Path("plan.json").chmod(0o600)

    sweep("--vary=steps.v1.2 = new.at=1,2", "--seed=5")

    record = json.loads((OUT / "sweep.json").read_text())
    assert record["command"] == (
        "gossip simulate sweep plan.json --vary 'steps.v1.2 = new.at=1,2' "
        "--seeds 2 --seed 5 --jobs 1 --out out"
    )
    assert record["version"] == __version__
    assert (OUT / record["plan"]).read_bytes() == Path("plan.json").read_bytes()
    assert (OUT / record["plan"]).stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("name", ["runs.csv", "report.html", "sweep.json", "kill_all_s.svg"])
def test_a_users_file_in_the_way_is_refused_without_a_trace(runs, name, capsys):
    OUT.mkdir()
    (OUT / name).write_text("mine")

    assert main(["sweep", "plan.json", "--out=out"]) == 2

    assert [(path.name, path.read_text()) for path in OUT.iterdir()] == [(name, "mine")]
    assert f"{name} would be overwritten" in capsys.readouterr().err
    assert runs.take_seeds() == []


def test_a_table_that_the_user_has_edited_is_theirs(runs):
    sweep()
    with (OUT / "summary.csv").open("a") as file:
        file.write("my note\n")
    before = files_in(OUT)

    assert sweep() == 2

    assert files_in(OUT) == before


def test_a_file_that_appears_during_the_sweep_is_kept_and_so_are_the_runs(runs):
    runs.during = lambda _task: (OUT / "report.html").write_text("mine")

    assert sweep() == 1

    (OUT / "report.html").rename("mine.html")
    assert Path("mine.html").read_text() == "mine"
    assert sweep() == 0
    assert runs.take_seeds() == [1, 2]


def test_the_plan_may_be_in_the_folder_or_be_its_edited_copy(runs):
    original = Path("plan.json").read_bytes()
    assert sweep("--out=.") == 0
    Path("sweep-plan.json").write_text(edited := json.dumps(PLAN | {"nodes": 6}))

    assert sweep("--out=.", plan="sweep-plan.json") == 0

    assert Path("plan.json").read_bytes() == original
    assert Path("sweep-plan.json").read_text() == edited
    assert rows_in(Path("runs.csv"))[0]["false_alarms"] == "6"


def test_a_folder_that_another_sweep_uses_is_refused(runs, capsys):
    with Folder(OUT, []):
        assert sweep() == 2

    assert "another sweep is using out" in capsys.readouterr().err


def test_a_refused_sweep_leaves_the_earlier_results(runs):
    sweep()
    before = files_in(OUT)

    assert sweep("--vary=nodes=3,0") == 2

    assert files_in(OUT) == before


# Real agents


@pytest.mark.parametrize(
    ("vary", "said"),
    [
        ("settings.eager=true", "settings.eager cannot be set for processes"),
        ("settings.reconnect_timeout=5", "5s is below the minimum"),
        ("protocol=swim", "real agents always run ours: use --on virtual"),
        ("joined=true", "real agents have to join: use --on virtual"),
    ],
)
def test_what_only_real_agents_refuse_comes_before_the_virtual_runs(runs, vary, said, capsys):
    write_plan(Path(), **ON_LOOPBACK | {"settings": {}})

    assert sweep("--on=virtual,processes", f"--vary={vary}") == 2

    assert said in capsys.readouterr().err
    assert runs.take_seeds() == []
    assert not OUT.exists()


def test_real_agents_stand_beside_virtual_time_and_a_busy_machine_is_marked(monkeypatch, capsys):
    write_plan(Path(), **ON_LOOPBACK | {"settings": {}, "steps": PLAN["steps"][1:2]})
    monkeypatch.setattr(Lateness, "warning", lambda *_: "too busy")

    assert sweep("--on=processes,virtual", "--seeds=1") == 0

    virtual, real = rows_in(OUT / "runs.csv")
    assert [(row["on"], row["busy"]) for row in (virtual, real)] == [
        ("virtual", "0"),
        ("processes", "1"),
    ]
    assert all(0 < float(real[name]) < 60 for name in ("event_all_s", "api_delay_s"))
    assert "The machine was busy during 1 real run" in capsys.readouterr().err


@pytest.mark.system
def test_a_workload_under_loss_has_its_counts():
    require_machines()
    workload = {
        "write": ["sh", "-c", 'echo "$VALUE" >> "$GOSSIP_SHARED/set"'],
        "read": ["sh", "-c", 'touch "$GOSSIP_SHARED/set"; cat "$GOSSIP_SHARED/set"'],
        "stable_for": 0.2,
        "timeout": 30,
    }
    write_plan(Path(), nodes=2, seconds=2, settings={}, steps=PLAN["steps"][:1], workload=workload)

    assert sweep("--on=processes", "--seeds=1", "--vary=steps.lossy.rate=0,0.1") == 0

    assert column("writes_lost") == ["0", "0"]
    assert all(int(count) > 0 for count in column("writes_acknowledged"))


def test_a_fault_that_this_machine_forbids_is_refused_before_the_baseline_runs():
    require_own_sockets()
    forbidden = [sys.executable, no_namespaces.__file__, "denied", *SIMULATE_WITHOUT_PLOTS]
    write_plan(Path(), settings={})
    options = ["--on=processes", "--vary=steps.lossy.rate=0,0.1"]

    done = subprocess.run(
        [*forbidden, "sweep", "plan.json", *options], capture_output=True, text=True, check=False
    )

    assert done.returncode == 2, done.stderr
    assert "with steps.lossy.rate=0.1, on=processes: steps[0]: loss needs network" in done.stderr


async def test_ctrl_c_in_a_terminal_ends_the_real_programs():
    program = {"name": "app", "command": ["sh", "-c", "echo $$ > pid; exec sleep 600"]}
    write_plan(Path(), nodes=1, seconds=600, settings={}, steps=[], programs=[program])
    command = [*SIMULATE_WITHOUT_PLOTS, "sweep", "plan.json", "--on=processes"]

    with subprocess.Popen(command, start_new_session=True) as child:  # noqa: ASYNC220 - nothing else runs
        try:
            await eventually(Path("pid").exists, within=90)
            pid = await pid_in(Path("pid"))
            os.killpg(child.pid, signal.SIGINT)
            assert child.wait(60) == 130
        finally:
            child.kill()

    await eventually(lambda: not is_alive(pid))
