"""The Makefile's choice of an interpreter. `false` stands for an unusable one, `true` for a good one."""

import subprocess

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
