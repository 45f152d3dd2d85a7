"""docs/simulations.md and docs/plans.md describe the plans that the code accepts."""

import re
import subprocess
import sys

import pytest

from simulations.__main__ import main
from simulations.plans.plan import ACTIONS
from tests.support.pages import blocks, page, section
from tests.support.prerequisites import require_machines, require_program


@pytest.mark.slow
def test_the_example_plan_runs(tmp_path):
    (plan,) = blocks("toml", section("simulations", "Write a plan"))
    (tmp_path / "faults.toml").write_text(plan)

    assert main(["run", str(tmp_path / "faults.toml"), "--jobs", "1"]) == 0


@pytest.mark.system
@pytest.mark.parametrize(("fall_back", "status"), [(False, 1), (True, 0)])
def test_the_example_program_fails_until_it_falls_back(tmp_path, fall_back, status):
    require_program("curl")
    require_machines()
    example = section("simulations", "Test your own program")
    (app,), (plan,) = blocks("python", example), blocks("toml", example)
    (tmp_path / "app.py").write_text(app.replace("FALL_BACK = False", f"FALL_BACK = {fall_back}"))
    (tmp_path / "app.toml").write_text(plan)

    done = subprocess.run(
        [sys.executable, "-m", "simulations", "cluster", "--plan", "app.toml"],
        cwd=tmp_path, capture_output=True, text=True, timeout=150, check=False,
    )  # fmt: skip

    assert done.returncode == status, done.stdout + done.stderr
    assert (
        "the store does not answer" in (tmp_path / "reports/cluster/node-002.app.log").read_text()
    )


def test_every_action_is_listed_with_its_fields():
    def names(cell):
        return tuple(re.findall(r"`(\w+)`", cell))

    rows = re.findall(r"(?m)^\| `(\w+)` \|([^|]*)\|([^|]*)\|[^|]*\|$", page("plans"))

    assert {action: (names(needs), names(optional)) for action, needs, optional in rows} == ACTIONS
