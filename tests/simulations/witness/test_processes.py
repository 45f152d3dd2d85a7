"""The report of a plan on real processes must equal what a witness reads over HTTP."""

import json
import subprocess

import pytest

from tests import ROOT
from tests.simulations.witness.history import FAILED
from tests.simulations.witness.on_processes import kill_and_join, partition_after_pause
from tests.simulations.witness.selections import names_in
from tests.simulations.witness.verdicts import STATUSES
from tests.support.prerequisites import require_machines
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

pytestmark = pytest.mark.timeout(300)


class Run:
    def __init__(self, write_plan, folder):
        logs = folder / "seen"
        logs.mkdir()
        self.plan = write_plan(logs)
        (folder / "plan.json").write_text(json.dumps(self.plan))
        arguments = ["cluster", folder / "plan.json", "--out", folder / "report", "--json"]
        done = subprocess.run(
            [*SIMULATE_WITHOUT_PLOTS, *arguments], cwd=ROOT, capture_output=True, check=False
        )
        assert done.stdout, done.stderr
        self.status = done.returncode
        self.report = json.loads(done.stdout)
        self.seen = {log.name: log.read_text().splitlines() for log in logs.iterdir()}

    def who_saw(self, line):
        return {node for node, lines in self.seen.items() if line in lines}

    def reported_verdicts(self):
        return {(one["step"], one["node"]): one["met"] for one in self.report["expectations"]}

    def witnessed_verdicts(self):
        """Commands must succeed. A claim must be met if its node ever showed all its parts."""
        return {
            (number, node): all(node in self.who_saw(line) for line in lines_for(step))
            for number, step in enumerate(self.plan["steps"])
            if step["do"] in {"expect", "run"}
            for node in names_in(step["nodes"])
        }

    def accused(self):
        return {one["member"]: one["first_by"] for one in self.report["false_alarms"]}


def lines_for(step):
    """Yield the lines that a follower writes when the claim of this step comes true."""
    if "event" in step:
        yield f"event {step['event']}"
    for field, status in STATUSES.items():
        for name in names_in(step.get(field, [])):
            yield f"status {name} {status}"


def test_verdicts_deliveries_and_detections_equal_the_witness(tmp_path):
    run = Run(kill_and_join, tmp_path)

    survivors = {"node-000", "node-001"}
    (event,) = run.report["events"]
    (kill,) = run.report["kills"].values()
    assert run.reported_verdicts() == run.witnessed_verdicts()
    assert set(event["reached"]) == run.who_saw("event deploy") - {"spare"} == survivors
    assert set(kill["noticed"]) == run.who_saw(f"status node-002 {FAILED}") - {"spare"} == survivors
    assert event["missed"] == kill["missed"] == []
    assert run.report["settled"]
    assert (run.status, run.report["problems"]) == (1, [])


@pytest.mark.system
def test_false_alarms_after_an_interrupted_pause_equal_the_witness(tmp_path):
    require_machines()

    run = Run(partition_after_pause, tmp_path)

    witnessed = {
        member: by for member in run.seen for by in run.who_saw(f"status {member} {FAILED}")
    }
    assert run.accused() == witnessed == {"node-000": "node-001", "node-001": "node-000"}
    assert run.reported_verdicts() == run.witnessed_verdicts()
    assert run.status == 0
