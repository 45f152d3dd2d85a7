"""Each test is in one tier, and the quick one takes none that needs something special."""

import os
import subprocess
import sys

import pytest

from tests import ROOT

TIERS = """
import pytest

def test_quick(): ...

@pytest.mark.slow
def test_slow(): ...

@pytest.mark.system
def test_system(): ...

@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_loops(loop): ...

@pytest.mark.sampled
@pytest.mark.parametrize("size", [1, 2])
@pytest.mark.parametrize("seed", [1, 2])
def test_sampled(size, seed, pytestconfig):
    assert (pytestconfig.option.tier == "quick") == (size == seed == 1)

@pytest.mark.slow
class TestSlow:
    @pytest.mark.quick
    def test_kept(self): ...

    @pytest.mark.quick
    @pytest.mark.system
    def test_still_needs_a_peer(self): ...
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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "passed", "last"),
    [
        ("--tier=quick -p xdist.plugin -n 1", 4, "7 more tests are left to `make test-system`."),
        ("--tier=system", 7, "4 more tests are left to `make test`."),
    ],
)
def test_a_tier_runs_its_tests_and_counts_the_others(options, passed, last, tmp_path):
    lines = lines_of(TIERS, tmp_path, *options.split())

    assert lines[-2].startswith(f"{passed} passed")
    assert lines[-1] == last


@pytest.mark.slow
def test_only_the_system_tier_imports_a_file_that_is_marked_as_a_whole(tmp_path):
    marked = "import pytest\npytestmark = pytest.mark.slow\ndef test_slow(): ...\n"
    for name in ("test_a.py", "test_b.py"):
        (tmp_path / name).write_text(marked + "open('imported', 'w').close()")
    with_a_quick_test = marked + "@pytest.mark.quick\ndef test_kept(): ..."

    lines = lines_of(with_a_quick_test, tmp_path, "--tier=quick")

    assert lines[-2].startswith("1 passed")
    assert "and 2 whole files are left" in lines[-1]
    assert not (tmp_path / "imported").exists()
    assert lines_of(with_a_quick_test, tmp_path, "--tier=system")[-2].startswith("3 passed")


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_test_that_needs_something_special_fails_without_the_marker(tmp_path):
    lines = lines_of(UNMARKED, tmp_path, "--tier=quick", "-rfE")

    refused = [line for line in lines if line.startswith(("FAILED", "ERROR"))]
    assert len(refused) == 4
    assert all(line.endswith("so mark it with pytest.mark.system") for line in refused)
    assert lines[-1].startswith("1 more test")
