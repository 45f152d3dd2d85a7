"""`gossip.simulate`, as a test, a script or a notebook calls it."""

import json
import math
import re
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import numpy as np
import pytest

from gossip import ConfigError, GossipError
from gossip.simulate import PlanFailedError, SweepError, run, sweep
from gossip.system.simulator import toml_text
from simulations.sweep.values import parse_vary
from tests.support.agents import eventually
from tests.support.installed import add_own_modules
from tests.support.pages import blocks, section
from tests.support.sweeps import PLAN, rows_in, write_plan

pytestmark = pytest.mark.slow

INTERRUPTED = """
import signal
from gossip.simulate import sweep
signal.signal(signal.SIGINT, signal.default_int_handler)
try:
    sweep("plan.json", vary={"seconds": [4, 1_000_000]}, seeds=1, jobs=1)
except KeyboardInterrupt as interrupt:
    print(*interrupt.__notes__)
"""


@pytest.fixture(autouse=True)
def temporary(tmp_path, monkeypatch):
    """Work beside a plan, and return the folder for temporary files."""
    monkeypatch.chdir(tmp_path)
    write_plan(tmp_path)
    (folder := tmp_path / "tmp").mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    return folder


@pytest.fixture
def room_for_sockets(tmp_path_factory, monkeypatch):
    """Real agents put a Unix socket below the temporary folder, so its path must be short."""
    monkeypatch.setenv("TMPDIR", str(tmp_path_factory.mktemp("t")))


async def test_rows_have_numbers_in_a_running_loop_beside_a_users_modules(
    temporary, tmp_path, monkeypatch, capsys
):
    add_own_modules(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    back = {"at": 1.1, "do": "restart", "label": "back", "nodes": "dead:1"}
    write_plan(tmp_path, steps=[*PLAN["steps"], back])
    vary = {"steps.back.at": np.array([1.1, 3.9]), "steps[1].payload": ["inf"], "settings": [{}]}

    never, noticed = sweep(Path("plan.json"), vary=vary, seeds=1, seed=3)

    assert list(never.items())[:6] == [
        ("on", "virtual"), ("steps.back.at", 1.1), ("steps[1].payload", "inf"), ("settings", "{}"),
        ("seed", 3), ("kill_all_s", math.inf),
    ]  # fmt: skip
    assert 0 < noticed["kill_all_s"] < 2.9
    assert (noticed["false_alarms"], noticed["paused_called_failed"]) == (0, None)
    assert "2 combinations" in capsys.readouterr().err
    assert list(temporary.iterdir()) == []
    assert not (tmp_path / "was-run").exists()


@pytest.mark.parametrize(
    ("options", "said"),
    [({"vary": {"nodes": [3, 0]}}, "^with nodes=0, "), ({"seeds": 0}, "^argument --seeds: '0' ")],
)
def test_a_refusal_is_a_config_error_with_its_reason(temporary, options, said):
    with pytest.raises(ConfigError, match=said):
        sweep("plan.json", **options)

    assert list(temporary.iterdir()) == []


@pytest.mark.parametrize("values", [10, "10,50", [None]])
def test_values_must_be_a_list_of_what_a_plan_can_hold(values):
    with pytest.raises(TypeError):
        sweep("plan.json", vary={"nodes": values})


@pytest.mark.parametrize("count", [10_001, 10**30])
def test_too_many_values_are_refused_without_reading_them_all(temporary, count):
    with pytest.raises(ConfigError, match="the limit is 10,000"):
        sweep("plan.json", vary={"seconds": range(count)})

    assert list(temporary.iterdir()) == []


def test_values_within_the_limit_may_be_longer_than_a_command_line():
    values = [5 + number / 7 for number in range(9_999)]

    with pytest.raises(ConfigError, match=r"^with seconds=-1, "):  # so the last one has arrived
        sweep("plan.json", vary={"seconds": [*values, -1]}, seeds=1)


def test_values_reach_the_command_unchanged():
    values = ["a,b", 'q"\\\n\x7f😀', "10", 11, 1e-7, True, ["x"], {"a b": {"c": 1}}]

    assert parse_vary([f"key={','.join(map(toml_text, values))}"]) == {"key": values}


def test_an_unmeasured_run_is_an_error_that_has_the_rows():
    never_ready = {
        "name": "app",
        "command": ["sleep", "60"],
        "ready": ["false"],
        "ready_within": 0.1,
    }
    write_plan(Path(), nodes=1, settings={}, steps=[], programs=[never_ready])

    with pytest.raises(SweepError, match="1 of 1 run could not be measured") as error:
        sweep("plan.json", on="processes", seeds=1)

    assert [(row["status"], row["busy"]) for row in error.value.rows] == [("unmeasured", None)]


async def test_an_interrupt_ends_the_sweep_and_names_the_folder_of_the_finished_runs(temporary):
    def finished():
        return [row for table in temporary.glob("*/runs.csv") for row in rows_in(table)]

    command = [sys.executable, "-c", INTERRUPTED]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as script:  # noqa: ASYNC220 - nothing else runs
        try:
            await eventually(finished, within=90)
        finally:
            script.send_signal(signal.SIGINT)
        note, _ = script.communicate(timeout=60)

    [folder] = re.findall(r"out='(.+)'", note)
    assert [row["seconds"] for row in rows_in(Path(folder, "summary.csv"))][:1] == ["4"]


def test_the_manuals_call_returns_a_row_for_each_run():
    [example] = blocks("python", section("reference/sweeps", "From Python"))
    Path("kill-and-pause").write_text(
        "seconds = 1"
    )  # a file comes before the included, longer plan
    names = {}

    exec(example, names)  # noqa: S102 - our own manual

    assert [row["nodes"] for row in names["rows"]] == [10] * 6 + [20] * 6


SEEN = {
    "at": 1,
    "do": "expect",
    "label": "seen",
    "nodes": "first:1",
    "failed": "dead:1",
    "within": 3,
}
TOO_SOON = {"steps.seen.within": "10ms"}


def test_run_returns_the_report_of_the_plan_with_its_values_and_leaves_no_files(temporary):
    report = run(Path("plan.json"), set={"nodes": 4, "steps[1].payload": "1,2"}, seed=7)

    assert (report["passed"], report["seed"], report["plan"]["nodes"]) == (True, 7, 4)
    assert report["plan"]["steps"][1]["payload"] == "1,2"
    assert sorted(map(str, Path().rglob("*"))) == ["plan.json", temporary.name]


def test_a_failed_plan_raises_its_first_failure_with_the_report():
    write_plan(Path(), steps=[*PLAN["steps"], SEEN])

    with pytest.raises(GossipError, match=r"seen.* was unmet") as error:
        run("plan.json", set=TOO_SOON)

    assert str(error.value) == error.value.report["failures"][0]
    page = Path(error.value.__notes__[0].removeprefix("Report: "))
    assert "--set" in page.read_text()


def test_without_check_a_failed_plan_returns_what_its_folder_has():
    write_plan(Path(), steps=[*PLAN["steps"], SEEN])

    report = run("plan.json", set=TOO_SOON, check=False, out="mine")

    assert report["passed"] is False
    assert report == json.loads(Path("mine/report.json").read_text())


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ({"set": {"nodes": 0}}, "^with nodes=0: nodes 0 is not"),
        ({"set": {"steps.crash.nodes": "node-009"}}, "'node-009' is unknown"),
        ({"seed": "x"}, "^argument --seed: "),
        ({"on": "real"}, "not 'virtual' or 'processes'"),
        ({"out": "plan.json/below"}, "^no report can be written"),
    ],
)
def test_a_refused_run_is_a_config_error_even_without_check(temporary, options, said):
    with pytest.raises(ConfigError, match=said):
        run("plan.json", check=False, **options)

    assert list(temporary.iterdir()) == []


def test_a_run_without_a_verdict_raises_even_without_check(room_for_sockets):
    program = {"name": "app", "command": ["sleep", "60"], "ready": ["false"], "ready_within": 0.1}
    write_plan(Path(), nodes=1, settings={}, steps=[], programs=[program])

    with pytest.raises(GossipError, match="ready") as error:
        run("plan.json", on="processes", check=False)

    assert not isinstance(error.value, PlanFailedError | ConfigError)


def test_a_failed_run_on_processes_keeps_its_logs(room_for_sockets):
    step = {"at": 0, "do": "run", "label": "try", "nodes": "all", "command": ["true"]}
    write_plan(Path(), nodes=1, seconds=0.2, settings={}, steps=[step])

    with pytest.raises(PlanFailedError, match="exit status 1") as error:
        run("plan.json", set={"steps.try.command": ["false"]}, on="processes")

    page = Path(error.value.__notes__[0].removeprefix("Report: "))
    assert page.with_name("node-000.log").read_text()


def test_importing_the_library_does_not_load_it():
    program = "import gossip, sys; print([name for name in sys.modules if 'simulat' in name])"

    assert subprocess.check_output([sys.executable, "-c", program], text=True) == "[]\n"
