"""``simulate``: run the main virtual-time and process experiments and write one report."""

import sys
from pathlib import Path
lazy import argparse
lazy from collections.abc import Sequence

from simulations.commands.cluster import guarded, run_on_processes
from simulations.commands.scenario import goal_lines, run_scenarios
from simulations.commands.terminal import (
    add_command,
    jobs_option,
    json_option,
    positive,
    say,
    say_json,
    say_report,
)
from simulations.reports.document import join
from simulations.reports.report import document
from simulations.reports.scenario import Size
lazy from simulations.commands.terminal import Subparsers
lazy from simulations.plans.plan import Plan
lazy from simulations.reports.document import Document
lazy from simulations.reports.report import Part

__all__ = ["add_to"]

SCENARIOS = ("spread", "lifeguard")
FOLDER = Path("reports/simulate")
OPENING = (
    "What a pool does: first in virtual time, where pools are large and chance is repeatable, then on "
    "agents as processes, with real sockets and real signals."
)


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "simulate",
        f"{', '.join(SCENARIOS)} and a plan on processes, in one report",
        f"Run {' and '.join(SCENARIOS)} in virtual time and a plan on real agents; "
        "one report shows them all.",
        """examples:
  python -m simulations simulate                             about six minutes
  python -m simulations simulate --tiny --nodes 5            about one, most of it on processes
  python -m simulations simulate --plan partition-and-heal --nodes 30

The report is saved after each part, so an interrupted run keeps its results.

exit status: 1 when a goal was missed, or processes did not agree in the end.
""",
        parents=[json_option(), jobs_option()],
    )
    command.add_argument("--nodes", type=positive, default=20, help="agents as processes (20)")
    command.add_argument("--plan", default="kill-and-pause", help="as for cluster (kill-and-pause)")
    command.add_argument("--seed", type=positive, default=1, help="the first seed (1)")
    command.add_argument(
        "--tiny",
        dest="size",
        action="store_const",
        const=Size.TINY,
        help="a trial run that takes seconds",
    )
    command.add_argument(
        "--out", type=Path, default=FOLDER, metavar="DIR", help=f"the report's directory ({FOLDER})"
    )
    command.set_defaults(do=simulate, size=Size.QUICK, fail_fast=False, set=[], mark_refusals=False)


def simulate(options: argparse.Namespace) -> int:
    """Run the experiments. Return 0 if all goals were met and the agents converged."""
    return guarded(options, _simulate)


def _simulate(options: argparse.Namespace, plan: Plan) -> int:
    # Run the processes first, so that an unsupported plan fails immediately.
    sys.stderr.write(f"Processes: {plan.name}, {plan.nodes} agents\n")
    good, processes, lines = run_on_processes(options, plan)

    def whole(parts: Sequence[Part]) -> Document:
        documents = {"virtual": document(parts, options.size, options.seed)} if parts else {}
        return join("What a pool does", OPENING, {**documents, "processes": processes})

    def save(parts: Sequence[Part], others: Sequence[str]) -> None:
        path = whole(parts).without(others).save(options.out)
        if others:
            sys.stderr.write(f"... {path} has what is done; still to come: {', '.join(others)}\n")

    save([], SCENARIOS)
    sys.stderr.write(f"Virtual time: {', '.join(SCENARIOS)}\n")
    parts = run_scenarios(SCENARIOS, options.size, options.seed, options.jobs, save)
    if options.json:
        say_json(whole(parts).data)
    else:
        for line in (*goal_lines(parts), *lines):
            say(line)
        say_report(options.out)
    return 0 if good and all(part.met for part in parts) else 1
