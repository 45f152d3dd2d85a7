"""The Makefile's choice of an interpreter, and what a build leaves in a checkout.

`false` stands for an unusable interpreter, `true` for a good one.
"""

import shutil
import subprocess
import sys

import pytest

from tests import ROOT
from tests.support.prerequisites import require_program


def create(venv, candidates):
    require_program("make")
    command = ["make", "-C", ROOT, f"VENV={venv}", f"PYTHON={candidates}", f"{venv}/bin/pip"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def test_the_first_usable_interpreter_creates_the_environment(tmp_path):
    done = create(tmp_path, "/does/not/exist false true echo")

    assert done.returncode == 0
    assert done.stderr.endswith(f"creating {tmp_path} with true, once\n")


def test_the_error_names_the_unusable_interpreters(tmp_path):
    done = create(tmp_path, "false")

    assert done.returncode
    assert "tried false" in done.stderr


def test_an_existing_environment_keeps_its_interpreter(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/pip").touch()

    assert create(tmp_path, "false").returncode == 0


WHEELS = ["dist/gossip_agent-1.whl", "gossip_agent-1.whl"]
BUILT = ["build/lib/copy.py", *WHEELS]
"""What `pip install .`, `uv build` and `pip wheel` leave in a checkout."""


@pytest.fixture
def built(tmp_path):
    for name in ("Makefile", "pyproject.toml", ".gitignore"):
        shutil.copy(ROOT / name, tmp_path)
    for name in BUILT:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text("import unused\n")
    return tmp_path


def output(folder, *command):
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout


def test_git_ignores_what_a_build_leaves(built):
    require_program("git")
    output(built, "git", "init")

    assert output(built, "git", "check-ignore", *BUILT).split() == BUILT


def test_ruff_skips_a_build_even_without_git(built):
    assert "copy.py" not in output(built, sys.executable, "-m", "ruff", "check", "--show-files")


def test_make_clean_removes_a_build_but_keeps_its_wheels(built):
    """Users copy those to their machines, and need an old one for a downgrade."""
    require_program("make")

    output(built, "make", "clean", f"VENV={built / '.venv'}")

    assert not (built / "build").exists()
    assert [name for name in BUILT if (built / name).exists()] == WHEELS
