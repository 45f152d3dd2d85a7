"""Each test is in a tier, and the quick one takes none that needs something special."""

import os
import re
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.tiers import COMMANDS

pytestmark = pytest.mark.slow

FILES = {
    "test_some.py": """
import pytest

def test_quick(): ...

@pytest.mark.search(seed=[1])
@pytest.mark.parametrize("seed", [1, 2])
def test_cheap_search(seed): ...
""",
    "test_slow.py": """
import pytest

pytestmark = pytest.mark.slow

def test_slow(): ...

@pytest.mark.any_seed
@pytest.mark.search(seed=[2], size=[8])
@pytest.mark.parametrize("size", [8, 30])
@pytest.mark.parametrize("seed", [1, 2])
def test_search(size, seed): ...

@pytest.mark.search
def test_of_all_seeds(): ...
""",
    "test_peer.py": """
import pytest
from shared import search

@pytest.mark.system
def test_peer(): ...

@search
def test_with_a_marker_from_elsewhere(): ...
""",
    "shared.py": "import pytest; search = pytest.mark.search",
}
TIERS = {
    "quick": {"test_quick", "test_cheap_search[1]"},
    "system": {"test_slow", "test_search[2-8]", "test_peer", "test_with_a_marker_from_elsewhere"},
    "searches": {
        *("test_cheap_search[1]", "test_cheap_search[2]", "test_of_all_seeds"),
        *("test_search[1-8]", "test_search[1-30]", "test_search[2-8]", "test_search[2-30]"),
    },
}
WRONG_SAMPLE = """
import pytest

@pytest.mark.search(seed=[1, 3])
@pytest.mark.parametrize("seed", [1, 2])
def test_search(seed): ...
"""
UNMARKED = """
import ctypes, subprocess
import pytest
from tests.support.prerequisites import require, require_namespaces

@pytest.fixture(scope="module")
def peer(): require("serf")

def test_asks_for_a_peer(peer): ...
def test_asks_for_a_namespace(): require_namespaces()
def test_starts_a_peer(): subprocess.run(["/nowhere/consul"])
def test_makes_a_namespace(): ctypes.CDLL(None).unshare

@pytest.mark.system
def test_marked(): ctypes.CDLL(None).unshare
"""
COMPUTES = """
import subprocess, sys

BURN = "import time\\nwhile time.process_time() < 0.4: pass"

def test_one(): subprocess.run([sys.executable, "-c", BURN])
def test_two(): subprocess.run([sys.executable, "-c", BURN])
"""
WAITS = """
import threading

def test_waits(): threading.Event().wait(0.6)
"""


def lines_of(tests, folder, *options):
    (folder / "test_some.py").write_text(tests)
    changed = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", "COLUMNS": "200"}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", *options],
        cwd=folder, env=os.environ | changed, capture_output=True, text=True, check=False,
    )  # fmt: skip
    return done.stdout.splitlines()


def passed(folder, *options):
    for name, text in FILES.items():
        (folder / name).write_text(text)
    lines = lines_of(FILES["test_some.py"], folder, "-rp", *options)
    return {line.rpartition("::")[2] for line in lines if line.startswith("PASSED")}


def test_each_test_is_in_a_tier(tmp_path):
    found = {tier: passed(tmp_path, f"--tier={tier}") for tier in COMMANDS}

    assert found == TIERS
    assert set().union(*found.values()) == passed(tmp_path)


def test_a_shift_of_the_seeds_keeps_the_sample(tmp_path, monkeypatch):
    monkeypatch.setenv("SEED_SHIFT", "5")

    assert passed(tmp_path, "--tier=system") == TIERS["system"]


def test_a_sample_must_name_cases_of_its_test(tmp_path):
    assert "test_search has no seed [3] for its sample" in lines_of(WRONG_SAMPLE, tmp_path)


def test_a_tier_imports_no_file_of_another_and_names_the_other_commands(tmp_path):
    (tmp_path / "test_slow.py").write_text("import pytest; pytest.mark.slow; 1 / 0")

    lines = lines_of("def test_quick(): ...", tmp_path, "--tier=quick", "-p", "xdist.plugin", "-n1")

    assert lines[-2].startswith("1 passed in")
    assert lines[-1] == "The other tests run with `make test-system` and `make test-searches`."


@pytest.mark.parametrize(("budget", "verdict"), [(100, "within"), (0, "OVER")])
def test_a_tier_shows_its_budget_and_passes_beyond_it(budget, verdict, tmp_path):
    (tmp_path / "budgets.toml").write_text(f"quick = {budget}")
    patch = (
        "import pathlib, tests.support.costs as costs; costs.BUDGETS = pathlib.Path('budgets.toml')"
    )

    lines = lines_of(patch + COMPUTES, tmp_path, "--tier=quick", "--costs")

    assert re.fullmatch(rf".* [1-9]\d* s of CPU, {verdict} the budget of {budget} s .*", lines[-3])
    assert lines[-2].startswith("2 passed")


def test_the_costs_of_all_workers_are_summed_by_folder(tmp_path):
    (tmp_path / "waits").mkdir()
    (tmp_path / "waits/test_waits.py").write_text(WAITS)

    lines = lines_of(COMPUTES, tmp_path, "--costs", "-p", "xdist.plugin", "-n", "2")

    start = next(at for at, line in enumerate(lines) if "costs by folder" in line)
    computes, waits = (line.split() for line in lines[start + 2 : start + 4])
    assert (computes[0], computes[3], waits[0], waits[3]) == ("2", ".", "1", "waits")
    assert int(computes[2]) >= 1
    assert (int(waits[1]) >= 1, waits[2]) == (True, "0")
    assert lines[start + 4].startswith("The machine was idle for ")
    files = [line.split()[3] for line in lines[start - 2 : start]]
    assert files == ["test_some.py", "waits/test_waits.py"]


def test_a_test_that_needs_something_special_fails_without_the_marker(tmp_path):
    lines = lines_of(UNMARKED, tmp_path, "-rfE")

    refused = [line for line in lines if line.startswith(("FAILED", "ERROR"))]
    assert len(refused) == 4
    assert all(line.endswith("so mark it with pytest.mark.system") for line in refused)
    assert "1 passed" in lines[-1]
