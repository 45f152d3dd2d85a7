"""Which changes in a plan's folder make a sweep repeat its runs."""

import os
from pathlib import Path

import pytest

from simulations.__main__ import main
from simulations.sweep import inputs, local, run
from simulations.sweep.task import Outcome
from tests.support.sweeps import rows_in, write_plan

CHECK = {"at": 0, "do": "run", "nodes": "all", "command": ["sh", "src/check.sh"]}


@pytest.fixture(autouse=True)
def in_a_folder_with_a_program(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_plan(tmp_path, nodes=1, seconds=0.2, settings={}, steps=[CHECK])
    write("src/check.sh", "echo ran >> app.log")
    write("app.log", "")


@pytest.fixture
def without_agents(monkeypatch):
    def measured(_task, _logs):
        with Path("app.log").open("a") as log:
            log.write("ran\n")
        return Outcome("passed", {"busy": 0})

    monkeypatch.setattr(run, "_measured", measured)
    monkeypatch.setattr(local.ThisMachine, "check", lambda *_: None)


def write(name, text):
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)


def runs_after_sweep(*options):
    """Sweep, and return how many runs there have been in all."""
    usual = ["--on=processes", "--out=out", "--seeds=1", "--no-plots"]
    assert main(["sweep", "plan.json", *usual, *options]) == 0
    return len(Path("app.log").read_text().split())


@pytest.mark.slow
def test_a_sweep_resumes_although_its_program_appends_to_a_log_until_the_program_changes(capsys):
    assert runs_after_sweep() == 1
    assert runs_after_sweep("--seeds=2") == 2

    write("src/check.sh", "echo ran >> app.log; exit 1")

    assert runs_after_sweep() == 3
    assert [row["status"] for row in rows_in(Path("out/runs.csv"))] == ["failed"]
    assert "Repeating 1 earlier run, because src/check.sh has changed" in capsys.readouterr().err


@pytest.mark.parametrize("change", [Path.unlink, lambda file: os.utime(file, (1, 1))])
def test_a_file_that_is_gone_or_has_another_time_repeats_the_run_once(without_agents, change):
    runs_after_sweep()

    change(Path("src/check.sh"))

    assert [runs_after_sweep(), runs_after_sweep()] == [2, 2]


@pytest.mark.parametrize("out", ["out", "."])
def test_files_that_are_no_inputs_repeat_nothing(without_agents, out):
    others = [".git/index", "src/__pycache__/a.pyc", "reports/cluster/report.json"]
    others += ["other/.gossip-sweep/runs.jsonl", "other/report.html"]
    others += ["out/notes.txt"] if out == "out" else []
    for name in others:
        write(name, '{"deeds": []}')
    runs_after_sweep(f"--out={out}")
    runs_after_sweep(f"--out={out}", "--seeds=2")

    for name in [*others, "new.txt"]:
        write(name, '{"deeds": [1]}')
    write("plan.json", Path("plan.json").read_text() + "\n")

    assert runs_after_sweep(f"--out={out}", "--seeds=2") == 2


def test_a_plan_without_commands_depends_on_no_file(without_agents):
    write_plan(Path(), settings={}, steps=[])
    runs_after_sweep()

    write("src/check.sh", "other")

    assert runs_after_sweep() == 1


def test_a_file_with_our_own_output_is_no_input():
    before = os.dup(2)
    with Path("sweep.log").open("w") as log:
        os.dup2(log.fileno(), 2)
        try:
            stamps = inputs.stamps_of(Path())
        finally:
            os.dup2(before, 2)
            os.close(before)

    assert list(stamps) == ["app.log", "plan.json", "src/check.sh"]


def test_a_folder_with_too_many_files_gets_a_warning(without_agents, monkeypatch, capsys):
    monkeypatch.setattr(inputs, "MAX_FILES", 1)
    monkeypatch.setattr("simulations.sweep.journal.MAX_FILES", 1)

    runs_after_sweep()

    assert "the change may go unnoticed" in capsys.readouterr().err
