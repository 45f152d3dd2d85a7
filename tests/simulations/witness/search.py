"""Runs one plan under the witness, and compares the report with what it saw."""

import io
import json
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory

from simulations.__main__ import main
from tests.simulations.witness.agent_tap import AgentTap
from tests.simulations.witness.agreements import compare_agreements
from tests.simulations.witness.alarms import compare_alarms
from tests.simulations.witness.core_tap import CoreTap
from tests.simulations.witness.findings import Findings
from tests.simulations.witness.history import History
from tests.simulations.witness.outcome import compare_outcome
from tests.simulations.witness.reach import compare_deliveries, compare_detections
from tests.simulations.witness.verdicts import compare_verdicts

JUDGES = (
    compare_verdicts,
    compare_deliveries,
    compare_detections,
    compare_alarms,
    compare_agreements,
)


def check(plan, seed):
    """Return the `Findings` of ``gossip simulate run PLAN --seed SEED``."""
    history = History(plan)
    with tap_for(history).attached():
        status, output, errors = simulate(plan, seed)
    findings = Findings()
    if not output:
        findings.differences.append(f"the plan was refused: {errors.strip()}")
        return findings
    report = json.loads(output)
    findings.differences += _accidents(report)
    if not findings.differences:
        for judge in JUDGES:
            judge(history, report, findings)
        compare_outcome(history, report, status, findings)
    return findings


def tap_for(history):
    return AgentTap(history) if history.has_agents else CoreTap(history)


def _accidents(report):
    """Return the broken invariants and the exceptions, which no plan may cause."""
    violations = [one.splitlines()[0] for one in report["results"][0]["violations"][:1]]
    crashes = [one for one in report["problems"] if "not measured" in one]
    logged = [one for one in report["warnings"] if "logged an exception" in one]
    return [*violations, *crashes, *logged]


def simulate(plan, seed):
    """Return the exit status, the standard output and the standard error."""
    output = io.StringIO()
    errors = io.StringIO()
    with TemporaryDirectory() as folder, redirect_stdout(output), redirect_stderr(errors):
        file = Path(folder, "plan.json")
        file.write_text(json.dumps(plan))
        status = main(["run", str(file), "--seed", str(seed), "--json"])
    return status, output.getvalue(), errors.getvalue()
