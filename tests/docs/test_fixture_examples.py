"""Runs the examples of the fixture in a project of their own."""

import shutil
import subprocess
import sys
lazy from pathlib import Path

import pytest

from tests.support.pages import ROOT, blocks, section
from tests.support.prerequisites import require_socket_filters

pytestmark = pytest.mark.slow


def output_of_pytest(folder: Path, *options: str) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *options, str(folder)],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        cwd=folder,
    )
    return done.stdout


@pytest.mark.parametrize(
    ("name", "title"),
    [
        ("reference/fixture", "The marker"),
        ("guide/fixture", "Test your own service"),
        ("guide/fixture", "Start your service in a fixture"),
        ("reference/fixture", "Test a program in any language"),
    ],
)
def test_the_fixture_example_passes_in_another_project(
    name: str, title: str, tmp_path: Path
) -> None:
    (example,) = blocks("python", section(name, title))
    if "start_program" in example:
        require_socket_filters()
    (tmp_path / "test_service.py").write_text(example)

    output = output_of_pytest(tmp_path)

    assert output.splitlines()[-1].startswith("1 passed"), output


def test_the_counter_example_passes_with_its_corrected_class(tmp_path: Path) -> None:
    """The costly search for the other class's bug is in tests/simulations/fixture/test_proof.py."""
    folder = shutil.copytree(ROOT / "docs/examples/counter", tmp_path / "counter")
    (folder / "conftest.py").write_text("import counter\ncounter.Counter = counter.DurableCounter")

    output = output_of_pytest(folder, "--gossip-seed=1")

    assert output.splitlines()[-1].startswith("1 passed"), output
