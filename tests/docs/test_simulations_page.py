"""The guide to simulations and the reference of plans describe the plans that the code accepts."""

import json
import re
import subprocess
import sys

import pytest

from simulations.__main__ import main
from simulations.plans.plan import ACTIONS
from tests.support.pages import blocks, commands, page, section
from tests.support.prerequisites import require_machines, require_program, require_tun
from tests.support.processes import SIMULATE_WITHOUT_PLOTS


@pytest.mark.system
@pytest.mark.timeout(180)  # the plan on real agents lasts 60 s
def test_the_first_commands_pass(tmp_path):
    for _gossip, *arguments in commands("gossip", section("guide/simulations", "Run a plan")):
        subprocess.run([sys.executable, "-m", "agent", *arguments], cwd=tmp_path, check=True)

    assert (tmp_path / "reports/cluster/report.html").exists()


def test_the_example_plan_runs(tmp_path):
    (plan,) = blocks("toml", section("guide/simulations", "Write a plan"))
    (tmp_path / "faults.toml").write_text(plan)

    assert main(["run", str(tmp_path / "faults.toml"), "--jobs", "1"]) == 0


def run_the_plan_with_datacenters(folder, *, far):
    """Run the guide's own plan by the guide's command, and return the times to cross."""
    text = section("guide/simulations", "Simulate two datacenters")
    (plan,) = blocks("toml", text)
    delay, cut = blocks("toml", section("reference/plans", "Datacenters"))
    _included, (_gossip, *arguments) = commands("gossip simulate", text)
    (folder / "sites.toml").write_text(f"{plan}\n{delay}\n{cut}" if far else plan)

    done = subprocess.run(
        [sys.executable, "-m", "agent", *arguments],
        cwd=folder, capture_output=True, text=True, timeout=100, check=False,
    )  # fmt: skip

    assert done.returncode == 0, done.stdout + done.stderr
    assert "time to cross" in done.stdout
    (crossing,) = json.loads((folder / "reports/cluster/report.json").read_text())["crossings"]
    return crossing["reached"]


def test_the_example_event_crosses_without_privileges(tmp_path):
    assert set(run_the_plan_with_datacenters(tmp_path, far=False)) == {"west-000", "west-001"}


@pytest.mark.system
def test_the_example_delay_slows_the_crossing_and_the_cut_comes_after_it(tmp_path):
    require_machines()
    require_tun()

    assert min(run_the_plan_with_datacenters(tmp_path, far=True).values()) > 0.04


@pytest.mark.system
@pytest.mark.parametrize(("fall_back", "status"), [(False, 1), (True, 0)])
def test_the_example_program_fails_until_it_falls_back(tmp_path, fall_back, status):
    require_program("curl")
    require_machines()
    example = section("guide/simulations", "Test your own program")
    (app,), (plan,) = blocks("python", example), blocks("toml", example)
    (tmp_path / "app.py").write_text(app.replace("FALL_BACK = False", f"FALL_BACK = {fall_back}"))
    (tmp_path / "app.toml").write_text(plan)

    done = subprocess.run(
        [*SIMULATE_WITHOUT_PLOTS, "cluster", "--plan", "app.toml"],
        cwd=tmp_path, capture_output=True, text=True, timeout=150, check=False,
    )  # fmt: skip

    assert done.returncode == status, done.stdout + done.stderr
    assert (
        "the store does not answer" in (tmp_path / "reports/cluster/node-002.app.log").read_text()
    )


def test_every_action_is_listed_with_its_fields():
    def names(cell):
        return tuple(re.findall(r"`(\w+)`", cell))

    rows = re.findall(r"(?m)^\| `(\w+)` \|([^|]*)\|([^|]*)\|[^|]*\|$", page("reference/plans"))

    assert {action: (names(needs), names(optional)) for action, needs, optional in rows} == ACTIONS
