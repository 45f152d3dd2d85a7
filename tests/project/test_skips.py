"""With INTEROP=required, a skipped test fails the run."""

import os
import subprocess
import sys

import pytest

from tests import ROOT

pytestmark = pytest.mark.slow

TESTS = """
import pytest

@pytest.mark.skipif(True, reason="by a marker")
def test_marked(): ...

def test_called(): pytest.skip("by a call")

def test_passes(): ...
"""


@pytest.mark.parametrize(
    ("interop", "summary"),
    [("required", "1 failed, 1 passed, 2 errors"), ("", "1 passed, 3 skipped")],
)
def test_skips_fail_only_where_everything_is_required(interop, summary, tmp_path):
    (tmp_path / "test_functions.py").write_text(TESTS)
    (tmp_path / "test_module.py").write_text("import pytest; pytest.importorskip('absent')")
    options = ["-p", "tests.conftest", "--continue-on-collection-errors"]
    changed = {"INTEROP": interop, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options],
        cwd=tmp_path,
        env=os.environ | changed,
        capture_output=True,
        text=True,
        check=False,
    )

    assert summary in done.stdout, done.stdout + done.stderr
    assert done.returncode == bool(interop)
