"""Runs the plans in docs/examples/ as their comments say."""

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.support.pages import ROOT
from tests.support.prerequisites import require_machines

pytestmark = pytest.mark.system


@pytest.fixture
def examples(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    require_machines()
    return shutil.copytree(ROOT / "docs" / "examples", tmp_path / "examples")


def run_plan(folder):
    """Return the exit status, the output and the texts of the failures in the JUnit file."""
    command = [sys.executable, "-m", "simulations", "cluster", "--plan=plan.toml", "--junit=r.xml"]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=240, check=False
    )
    failures = [one.text for one in ET.parse(folder / "r.xml").iter("failure")]  # noqa: S314
    return done.returncode, done.stdout + done.stderr, failures


@pytest.mark.timeout(260)
def test_the_election_plan_passes_the_worker_and_catches_the_careless_one(examples):
    good, bad = examples / "election", shutil.copytree(examples / "election", examples / "bad")
    plan = (good / "plan.toml").read_text()
    (bad / "plan.toml").write_text(plan.replace("worker.py", "careless.py"))

    with ThreadPoolExecutor() as threads:
        (status, output, _), (bad_status, _, failures) = threads.map(run_plan, [good, bad])

    assert status == 0, output
    assert bad_status == 1
    assert "acted under lock index 2" in "".join(failures)


@pytest.mark.timeout(260)
def test_the_service_with_several_workers_passes_its_plan(examples):
    status, output, _ = run_plan(examples / "asgi_plan")

    assert status == 0, output
