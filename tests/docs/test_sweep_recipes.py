"""The guide's way from a sweep to the failing run, and its plan as a test."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from simulations.__main__ import main
from tests.support.pages import blocks, commands, section

pytestmark = pytest.mark.slow

FIND = section("guide/simulations", "Find the run that fails")


@pytest.fixture(autouse=True)
def beside_the_guides_plan(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (plan,) = blocks("toml", FIND)
    Path("late.toml").write_text(plan)


def test_the_sweep_has_the_guides_table_and_prints_its_command(capsys):
    sweep, again = commands("gossip", FIND)

    assert main([*sweep[2:], "--no-plots"]) == 0

    assert shlex.join(again) in capsys.readouterr().out
    report = " ".join(re.sub("<.*?>", " ", Path("late/report.html").read_text()).split())
    table = " ".join(re.findall(r"(?m)^\| (?!---).*", FIND)).replace("|", " ")
    assert " ".join(table.split()) in report
    assert main(again[2:]) == 1


def test_the_plan_passes_as_a_test():
    (source,) = blocks("python", section("guide/simulations", "Make a plan a test"))
    Path("test_late.py").write_text(source)

    done = subprocess.run(
        [sys.executable, "-m", "pytest", "test_late.py"],
        capture_output=True,
        text=True,
        check=False,
    )

    assert "3 passed" in done.stdout


def test_the_references_call_returns_a_report():
    (example,) = blocks("python", section("reference/sweeps", "One simulation from Python"))
    names = {}

    exec(example, names)  # noqa: S102 - our own manual

    assert (names["report"]["passed"], names["report"]["plan"]["nodes"]) == (True, 6)
