"""Three real servers on three etcd members, under faults."""

import json
import subprocess

import pytest

from simulations.local.python import python_module
from simulations.selftest.consistency.history import ViolationError
from simulations.selftest.consistency.run import Run
from tests.support.prerequisites import require

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(autouse=True)
def _needs_etcd():
    require("etcd")


def consistency(folder, *arguments):
    command = [*python_module("simulations"), "consistency", f"--keep={folder}", *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.system
def test_a_minute_of_faults_breaks_no_promise(tmp_path):
    done = consistency(tmp_path, "--seed=1", "--duration=60s")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "No violation." in done.stdout


@pytest.mark.system
def test_stale_reads_are_rejected(tmp_path):
    done = consistency(tmp_path, "--stale", "--duration=5m")  # ends at the first violation
    assert done.returncode == 1
    assert "is not linearizable" in done.stdout, done.stdout + done.stderr
    (history,) = tmp_path.glob("*/history.json")
    assert json.loads(history.read_text())["rounds"][0]["operations"]


@pytest.mark.system
async def test_a_run_without_operations_fails(tmp_path):
    run = Run(tmp_path, 1)
    await run.execute(0, print)
    assert "proves nothing" in run.problems[0]


@pytest.mark.system
async def test_a_traceback_and_an_unplanned_exit_are_violations(tmp_path):
    bed = Run(tmp_path, 1).bed
    async with bed.running():
        process = bed.servers[0].process
        with process.log.open("a") as log:
            log.write("Traceback (most recent call last):\n")
        with pytest.raises(ViolationError, match="server1 logged"):
            bed.check()
        await process.kill()
        with pytest.raises(ViolationError, match="server1 exited"):
            bed.check()
