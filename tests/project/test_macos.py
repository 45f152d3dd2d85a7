"""Under an imitation of macOS, the README's commands work or are refused for needing Linux."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]
IMITATION = ROOT / "tests" / "support" / "macos"
PROGRAM = 'nodes = 2\nseconds = 1\n[[programs]]\nname = "app"\ncommand = ["sleep", "9"]\n'
COMMAND = (
    'nodes = 2\nseconds = 1\n[[steps]]\nat = 0\ndo = "run"\nnodes = "all"\ncommand = ["true"]\n'
)


def simulate(folder, plan, subcommand, *options):
    (folder / "plan.toml").write_text(plan)
    done = subprocess.run(
        [sys.executable, "-m", "agent", "simulate", subcommand, "plan.toml", *options],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": f"{IMITATION}{os.pathsep}{ROOT}"},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert "Traceback" not in done.stdout + done.stderr
    return done


@pytest.mark.parametrize("on", ["virtual", "processes"])
def test_a_sweep_works(tmp_path, on):
    plan = "nodes = 2\nseconds = 1\n"

    done = simulate(tmp_path, plan, "sweep", "--on", on, "--seeds=1", "--no-plots", "--out=out")

    assert done.returncode == 0, done.stderr
    assert "passed" in (tmp_path / "out" / "runs.csv").read_text()


@pytest.mark.parametrize("plan", [PROGRAM, COMMAND], ids=["program", "command"])
def test_a_plan_with_the_users_software_is_refused(tmp_path, plan):
    done = simulate(tmp_path, plan, "cluster")

    assert done.returncode == 2
    assert "need Linux" in done.stderr


USES_A_MACHINE = """
import asyncio, time

async def test_it(gossip_cluster):
    with gossip_cluster.on("web"):
        began = time.monotonic()
        await asyncio.sleep(300)
    assert time.monotonic() - began >= 300
"""


def test_the_fixture_survives_the_imitations_clock(tmp_path):
    (tmp_path / "test_it.py").write_text(USES_A_MACHINE)

    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "no:gossip", "-p", "simulations.pytest_plugin"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": f"{IMITATION}{os.pathsep}{ROOT}"},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    assert "time.time does not follow virtual time" in done.stdout
