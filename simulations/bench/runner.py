"""``python -m simulations.bench.runner``: what it costs to run a plan with programs.

Each node has a program that prints a line every second. Steps of all kinds follow each other, and
expectations run all the time. The plan has a partition, so it needs network namespaces.
"""

import argparse
import sys
from typing import Any
lazy from collections.abc import Sequence

from simulations.bench.figure import Goal
from simulations.cluster.experiment import run_processes
from simulations.cluster.results.live import live_table
from simulations.plans.plan import Plan, PlanError

PROGRAM = ["sh", "-c", "while echo working; do sleep 1; done"]
SECONDS = 30
STEPS: list[dict[str, Any]] = [
    {"at": 0, "do": "expect", "nodes": "first:3", "throughout": SECONDS, "command": ["true"]},
    {"at": 1, "do": "fire", "nodes": "first:1", "name": "deploy"},
    {"at": 1, "do": "expect", "nodes": "all", "within": 10, "event": "deploy"},
    {"at": 3, "do": "pause", "nodes": "last:2", "seconds": 2},
    {"at": 6, "do": "kill", "nodes": "last:1", "program": "app"},
    {"at": 8, "do": "restart", "nodes": "all", "program": "app"},
    {"at": 8.5, "do": "fire", "nodes": "first:1"},
    {"at": 10, "do": "kill", "nodes": "last:1"},
    {"at": 10, "do": "expect", "nodes": "all", "within": 15, "failed": "dead:1"},
    {"at": 15, "do": "expect", "nodes": "all", "within": 5, "command": ["true"]},
    {"at": 15.5, "do": "partition", "nodes": "last:2", "seconds": 4},
    {"at": 25, "do": "restart", "nodes": "dead:1"},
]
CPU_GOAL, DELAY_GOAL = Goal(0.1, against=None), Goal(0.1, against=None)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(prog="python -m simulations.bench.runner", description=__doc__)
    parser.add_argument("-n", type=int, default=30, help="nodes (default %(default)s)")
    nodes = parser.parse_args(arguments).n
    programs = [{"name": "app", "command": PROGRAM}]
    try:
        plan = Plan.parse(
            {"nodes": nodes, "seconds": SECONDS, "programs": programs, "steps": STEPS}
        )
        record = run_processes(plan, live_table(plan, lambda row: print(row, file=sys.stderr)))
    except PlanError as error:
        parser.error(str(error))
    starts = [*(deed.at for deed in record.deeds), *(verdict.at for verdict in record.verdicts)]
    delay = max(min(at - step.at for step in plan.steps if step.at <= at + 0.002) for at in starts)
    for label, value, goal in (
        ("CPU of the runner, cores", record.facts["CPU of observing, %"] / 100, CPU_GOAL),
        ("latest start of a step, s", delay, DELAY_GOAL),
    ):
        print(f"{label:28}{value:7.3f}  {goal}: {goal.judge(value).value}")
    unmet = [f"{one.node}: {one.why}" for one in record.verdicts if not one.met]
    for problem in (*record.problems, *unmet):
        print(problem)
    return 1 if record.problems or unmet else 0


if __name__ == "__main__":
    sys.exit(main())
