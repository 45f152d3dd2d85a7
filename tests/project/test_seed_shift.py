"""``SEED_SHIFT`` moves the seeds of the marked tests and of no others. Only the nightly run sets it."""

import json
import os
import re
import shlex
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.seeds import FOLDERS

pytestmark = pytest.mark.slow

TESTS = """
import json, pathlib
import pytest
from hypothesis import given, settings, strategies

from simulations.virtual import VirtualLoop
from simulations.world.world import World
from tests.support import seeds

SEEN = {}

def note(name, value):
    SEEN.setdefault(name, []).append(value)
    pathlib.Path("seen.json").write_text(json.dumps(SEEN))

@pytest.mark.any_seed
@pytest.mark.parametrize("size", [1, 2])
@pytest.mark.parametrize("seed", [7])
def test_parameter(seed, size): note("parameter", World(seed).seed)

@pytest.mark.any_seed
def test_simulators():
    loop = VirtualLoop(seed=3)
    loop.close()
    note("simulators", [World().seed, World(2).seed, loop.seed])

@pytest.mark.parametrize("seed", [7])
def test_unmarked(seed): note("unmarked", [seed, World().seed])

@pytest.mark.any_seed
class TestPinned:
    @pytest.mark.pinned_seed("a story")
    def test_pinned(self): note("pinned", World().seed)

def test_dice(): note("dice", seeds.shifted(4))

@settings(max_examples=5)
@given(strategies.integers())
def test_property(number): note("drawn", number)

@pytest.mark.any_seed
@pytest.mark.parametrize("seed", [7], ids=["a seed"])
def test_fails_if_shifted(seed): assert seed == 7
"""
IN_A_FOLDER = """
from simulations.world.world import World

def test_in_a_folder(): assert World().seed == 5001
"""
FOLDER_IS_LISTED = """
from pathlib import Path
from tests.support.seeds import FOLDERS

FOLDERS.append(Path(__file__).parent)
"""


def run(folder, *arguments, **variables):
    """Run pytest as in CI, where Hypothesis has a fixed seed of its own. Return the output."""
    inherited = {
        key: text for key, text in os.environ.items() if key not in {"SEED_SHIFT", "EFFORT"}
    }
    changed = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "CI": "true"}
    plugins = ["-p", "tests.conftest", "-p", "_hypothesis_pytestplugin", "-p", "pytest_timeout"]
    return subprocess.run(
        [sys.executable, "-m", "pytest", *plugins, *arguments],
        cwd=folder, env=inherited | changed | variables | {"PYTEST_ADDOPTS": ""},
        capture_output=True, text=True, check=False,
    ).stdout  # fmt: skip


def seen(folder, **variables):
    (folder / "test_some.py").write_text(TESTS)
    output = run(folder, **variables)
    return json.loads((folder / "seen.json").read_text()), output


def test_a_shift_moves_only_the_seeds_of_marked_tests_and_of_hypothesis(tmp_path):
    plain, output = seen(tmp_path)
    moved, _ = seen(tmp_path, SEED_SHIFT="5")
    again, _ = seen(tmp_path, SEED_SHIFT="5")

    assert "failed" not in output
    assert "SEED_SHIFT" not in output
    assert moved == again
    assert moved.pop("drawn") != plain.pop("drawn")
    fixed = {"unmarked": [[7, 1]], "pinned": [1]}
    assert plain == fixed | {"parameter": [7, 7], "simulators": [[1, 2, 3]], "dice": [4]}
    assert moved == fixed | {
        "parameter": [5007, 5007],
        "simulators": [[5001, 5002, 5003]],
        "dice": [5004],
    }


def test_a_failure_prints_the_command_that_repeats_it(tmp_path):
    _, output = seen(tmp_path, SEED_SHIFT="5", EFFORT="T2")

    command = re.search(r"Repeat it with -+\n(.*)", output)[1]
    settings, arguments = map(shlex.split, command.split(".venv/bin/pytest"))
    repeated = run(tmp_path, *arguments, **dict(one.split("=") for one in settings))

    assert settings == ["EFFORT=T2", "SEED_SHIFT=5"]
    assert "assert 5007 == 7" in repeated
    assert " 1 failed in " in repeated


def test_a_test_in_a_listed_folder_needs_no_marker(tmp_path):
    (tmp_path / "conftest.py").write_text(FOLDER_IS_LISTED)
    (tmp_path / "test_some.py").write_text(IN_A_FOLDER)

    assert " 1 passed in " in run(tmp_path, "-m", "any_seed", SEED_SHIFT="5")


def test_the_listed_folders_exist():
    assert [folder for folder in FOLDERS if not folder.is_dir()] == []


def test_only_the_nightly_run_sets_the_shift():
    workflow = (ROOT / ".github/workflows/ci.yml").read_text()

    (step,) = [step for step in workflow.split("\n      - ") if "SEED_SHIFT" in step]

    assert "if: github.event_name == 'schedule'\n" in step
    assert "SEED_SHIFT=$(date -u +%Y%m%d)" in step
