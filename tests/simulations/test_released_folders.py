"""A new run replaces the files that 0.9.3 left in its folder, and keeps the user's."""

import subprocess
import sys

import pytest

from simulations.local.ports import Ports
from tests import ROOT
from tests.support.released_folders import unpack

pytestmark = pytest.mark.slow


def simulate(*arguments):
    command = [sys.executable, "-m", "simulations", *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def names(folder):
    return {path.name for path in folder.iterdir()}


@pytest.mark.parametrize("stored", ["demo", "demo-datacenters"])
def test_a_demo_replaces_the_agents_of_0_9_3(stored, tmp_path):
    folder = unpack(stored, tmp_path / "demo")
    (folder / "notes.txt").touch()
    old_ids = {path.read_text() for path in folder.glob("*/data/node-id")}
    with Ports() as ports:
        port = ports.take()

    simulate("agents", "-n", 1, "--exit", "--http-port", port, "--keep", folder)

    assert names(folder) == {"node1", "notes.txt"}
    assert old_ids
    assert (folder / "node1/data/node-id").read_text() not in old_ids


@pytest.mark.parametrize(
    ("command", "logs"), [("run", []), ("cluster", ["node-000.log", "node-001.log"])]
)
def test_a_report_replaces_the_plots_and_logs_of_0_9_3(command, logs, tmp_path):
    folder = unpack(command, tmp_path / "report")
    (folder / "mine.png").touch()
    (folder / "mine.log").touch()
    plan = tmp_path / "plan.toml"
    plan.write_text('name = "a quiet pair"\nnodes = 2\nseconds = 1\n')

    simulate(command, plan, "--out", folder)

    reports = ["report.html", "report.json", "report.md"]
    assert names(folder) == {*reports, *logs, "views.png", "mine.png", "mine.log"}
    for name in reports:
        assert "a quiet pair" in (folder / name).read_text()
