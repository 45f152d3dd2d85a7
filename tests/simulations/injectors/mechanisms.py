"""Print the figures of some plans with namespaces, and on the agents' own sockets.

``python -m tests.simulations.injectors.mechanisms [NAME...]`` needs a machine that has namespaces,
and about ten minutes. Each figure is from one run. The status is 1 if a plan's verdicts differ.
"""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

from simulations.reports.tables import markdown_table
from tests import ROOT
from tests.support.no_namespaces import without_namespaces
from tests.support.processes import SIMULATE_WITHOUT_PLOTS

MECHANISMS = {"namespaces": [], "own sockets": without_namespaces()}
FIGURES = {
    "called failed": "running members said failed",
    "event at all, s": "event at all, worst s",
    "agreed, s": "views right after a cut, s",
}
SITES = {"datacenters": {"east": 2, "west": 2}}


def step(at, do, nodes, **fields):
    return {"at": at, "do": do, "nodes": nodes, **fields}


def plan(seconds, *steps, size=None, **keys):
    return {"seconds": seconds, "steps": steps, **(size or {"nodes": 4}), **keys}


PLANS = {
    "partition": plan(
        14,
        step(1, "partition", "last:2", seconds=12),
        step(1, "expect", "first:2", failed="last:2", within=11.5),
        step(2, "fire", "first:1"),
    ),
    "short partition": plan(
        6,
        step(1, "partition", "last:1", seconds=2),
        step(1.5, "fire", "first:1"),
        step(1, "expect", "all", alive="all", throughout=4),
    ),
    "three sides": plan(
        14,
        step(1, "partition", "first:1", to="last:1", seconds=12),
        step(1, "expect", "node-001", failed="node-000,node-003", within=11.5),
    ),
    "one-way cut": plan(
        12,
        step(1, "cut", "last:1", to="first:3", seconds=10),
        step(1, "expect", "first:3", failed="last:1", within=9.5),
    ),
    "udp_only": plan(
        12,
        step(1, "cut", "last:1", to="first:3", udp_only=True, seconds=10),
        step(1, "expect", "all", alive="all", throughout=10),
    ),
    "restart while cut": plan(
        14,
        step(1, "partition", "node-003", seconds=12),
        step(3, "restart", "node-003", with_memory=True),
        step(3, "expect", "first:3", failed="node-003", within=9.5),
    ),
    "pause while cut, heal": plan(
        12,
        step(1, "partition", "last:1"),
        step(2, "pause", "last:1", seconds=20),
        step(3, "fire", "first:1"),
        {"at": 10, "do": "heal"},
    ),
    "two datacenters: no crossing (must fail)": plan(
        9,
        step(1, "partition", "dc:west", seconds=7),
        step(2, "fire", "east-000", datacenter="west", name="during"),
        step(2, "expect", "dc:west", event="during", within=5),
        size=SITES,
    ),
    "two datacenters: stalled request": plan(
        8,
        step(1, "fire", "east-000", datacenter="west", name="before"),
        step(2, "partition", "dc:west", seconds=3),
        step(3, "fire", "east-000", datacenter="west", name="stalled"),
        step(3, "expect", "dc:west", event="stalled", within=5),
        size=SITES,
    ),
    "chaos": plan(20, step(5, "fire", "first:1"), chaos={"faults": ["partition", "cut"]}),
}


def run(table, mechanism):
    """Return the report of one run."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "plan.json")
        path.write_text(json.dumps(table))
        flags = ["cluster", path, "--seed=1", "--json", "--out", folder]
        command = [*MECHANISMS[mechanism], *SIMULATE_WITHOUT_PLOTS, *flags]
        done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if not done.stdout:
        sys.exit(done.stderr)
    report = json.loads(done.stdout)
    if report["mechanism"] != mechanism:
        sys.exit(f"the plan ran on {report['mechanism']}, not on {mechanism}")
    return report


def figures_of(report):
    """Return the cells of one run, by column."""
    waits = [one["until"] - one["at"] for one in report["expectations"] if one["met"]]
    numbers = {
        "expectation met, s": max(waits, default=None),
        **{column: report["figures"][key] for column, key in FIGURES.items()},
        "dropped": sum(deed["packets"] or 0 for deed in report["deeds"]),
    }
    cells = {
        key: "-" if value is None else f"{round(value, 2):g}" for key, value in numbers.items()
    }
    return {"verdict": "passed" if report["passed"] else "failed", **cells}


def main(names):
    rows, differs = [], False
    for name in names or PLANS:
        sys.stderr.write(f"{name}\n")
        real, own = (figures_of(run(PLANS[name], mechanism)) for mechanism in MECHANISMS)
        rows.append([name, *(f"{real[column]} / {own[column]}" for column in real)])
        differs |= real["verdict"] != own["verdict"]
    for line in markdown_table([" / ".join(MECHANISMS), *real], rows):
        sys.stdout.write(f"{line}\n")
    return int(differs)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
