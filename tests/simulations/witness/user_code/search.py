"""Runs the plan of one seed on real processes, and compares the report with the witness file."""

import json
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.simulations.witness.findings import Findings
from tests.simulations.witness.user_code.draw import draw
from tests.simulations.witness.user_code.judge import Witness, compare
from tests.support.processes import SIMULATE_WITHOUT_PLOTS


def write(scenario, folder):
    """Write all files of the plan into `folder`."""
    (folder / "plan.json").write_text(json.dumps(scenario.plan(), indent=1))
    (folder / "agent.json").write_text(json.dumps(scenario.agent_config(), indent=1))
    (folder / "witness").write_text("")
    shutil.copy(Path(__file__).with_name("act.sh"), folder)


def check(seed, simulate=SIMULATE_WITHOUT_PLOTS):
    """Return the `Findings` of a seed. `simulate` is the command ``gossip simulate``."""
    scenario = draw(seed)
    with TemporaryDirectory() as name:
        folder = Path(name)
        write(scenario, folder)
        done = subprocess.run(
            [*simulate, "cluster", "plan.json", "--seed", str(seed), "--json"],
            cwd=folder, capture_output=True, text=True, timeout=200, check=False,
        )  # fmt: skip
        witness = Witness((folder / "witness").read_text())
    findings = Findings()
    report = json.loads(done.stdout) if done.stdout else None
    compare(scenario, witness, done.returncode, report, findings)
    if findings.differences and report is None:
        findings.differences.append(done.stderr.strip())
    return findings
