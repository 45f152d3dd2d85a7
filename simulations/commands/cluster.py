"""``cluster`` and ``compare``: run a plan on processes, and compare it with the simulator."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from simulations.campaign.plan import Plan, PlanError
from simulations.cluster.compare import compare_with_virtual
from simulations.cluster.experiment import Interrupted, run_processes
from simulations.cluster.live import comparison_lines, live_table, record_lines
from simulations.cluster.report import comparison_document, record_document
from simulations.commands.terminal import (
    PLAN_FORMAT,
    Progress,
    add_command,
    json_option,
    positive,
    say,
    say_json,
    say_report,
    writable,
)
from simulations.world.world import NotReachedError

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable

    from simulations.cluster.record import Record
    from simulations.commands.terminal import Subparsers
    from simulations.reports.document import Document

__all__ = ["add_to", "guarded", "run_on_processes"]


def add_to(commands: Subparsers) -> None:
    """Add the subcommands."""
    command = add_command(
        commands, "cluster", "a plan on real agents, as processes",
        "Run a plan on real agents, measured through their HTTP API, and end everything that was started.",
        f"""examples:
  python -m simulations cluster                              kill-and-pause on ten agents: a good minute
  python -m simulations cluster --plan partition-and-heal    faults of the network: root or user namespaces
  python -m simulations cluster --plan faults.toml --nodes 20 --out reports/mine

It takes as long as the plan says, and some seconds for the agents to start and to agree in the end.

{PLAN_FORMAT}
exit status: 1 when a view is wrong in the end, an event is missing or a step did not work.
""",
        parents=[json_option()],
    )  # fmt: skip
    command.add_argument(
        "--plan",
        default="kill-and-pause",
        help="a .toml or .json file, or one of simulations/plans by its name (kill-and-pause)",
    )
    _add_common(command, "reports/cluster")
    command.set_defaults(do=cluster)

    command = add_command(
        commands, "compare", "one plan on real agents and in virtual time",
        "Run a plan on real agents once and in virtual time many times, and put the figures side by side.",
        """examples:
  python -m simulations compare                              three minutes; root or user namespaces
  python -m simulations compare kill-and-pause --nodes 5     plans are as for cluster

exit status: 1 when medians are too far apart, or a step did not work.
""",
        parents=[json_option()],
    )  # fmt: skip
    command.add_argument(
        "plan", nargs="?", default="events-and-kills", help="as for cluster (events-and-kills)"
    )
    command.add_argument("--seeds", type=positive, default=20, help="runs in virtual time (20)")
    _add_common(command, "reports/compare")
    command.set_defaults(do=compare)


def _add_common(command: argparse.ArgumentParser, folder: str) -> None:
    command.add_argument("--nodes", type=positive, help="override the plan's number of nodes")
    command.add_argument(
        "--out",
        type=Path,
        default=Path(folder),
        metavar="DIR",
        help=f"the report's folder ({folder})",
    )


def cluster(options: argparse.Namespace) -> int:
    """Run a plan on processes. Return 0 if all steps worked, views converged and events arrived."""
    return guarded(options, _cluster)


def compare(options: argparse.Namespace) -> int:
    """Run a plan on processes and in virtual time. Return 0 if the medians are close."""
    return guarded(options, _compare)


def guarded(options: argparse.Namespace, run: Callable[[argparse.Namespace, Plan], int]) -> int:
    """Load and run the plan, turning errors into a message and an exit status.

    The report folder is checked before the run.
    """
    try:
        plan = Plan.find(options.plan)
        if options.nodes:
            plan = plan.with_nodes(options.nodes)
        return run(options, plan) if writable(options.out) else 2
    except PlanError as error:
        sys.stderr.write(f"{error}\n")
        return 2
    except (OSError, RuntimeError, NotReachedError) as error:
        sys.stderr.write(f"error: {error}\n")
        return 1
    except KeyboardInterrupt as interrupt:
        sys.stderr.write("\nInterrupted; every process has ended.\n")
        if isinstance(interrupt, Interrupted) and interrupt.record is not None:
            _save_stopped(options, plan, interrupt.record)
        return 130


def _save_stopped(options: argparse.Namespace, plan: Plan, record: Record) -> None:
    """Write the partial report of an interrupted run."""
    document = record_document(plan, record, _again("cluster --plan", options.plan, plan))
    rest = f"the plan after second {record.length:.0f} of {plan.seconds:g}"
    path = document.without([rest]).save(options.out)
    sys.stderr.write(f"{path} has what happened until then.\n")


def _cluster(options: argparse.Namespace, plan: Plan) -> int:
    good, document, lines = run_on_processes(options, plan)
    document.save(options.out)
    if options.json:
        say_json(document.data)
    else:
        for line in lines:
            say(line)
        say_report(options.out)
    return 0 if good else 1


def run_on_processes(options: argparse.Namespace, plan: Plan) -> tuple[bool, Document, list[str]]:
    """Run a plan with a live table. Return a success flag, the report and the summary lines."""
    record = run_processes(plan, live_table(plan, progress_of(options)))
    good = record.settled() and not record.undelivered() and not record.problems
    again = _again("cluster --plan", options.plan, plan)
    return good, record_document(plan, record, again), list(record_lines(record))


def _again(command: str, path: str, plan: Plan) -> str:
    return f"gossip simulate {command} {shlex.quote(path)} --nodes {plan.nodes}"


def _compare(options: argparse.Namespace, plan: Plan) -> int:
    say_row = progress_of(options)
    progress = Progress(options.seeds, "runs")

    again = f"{_again('compare', options.plan, plan)} --seeds {options.seeds}"

    def save(real: Record) -> None:
        """Save a partial report in case the virtual runs are interrupted."""
        document = record_document(plan, real, again).without(["the simulated nodes"])
        path = document.save(options.out)
        say_row(f"{path} has what is done; now {options.seeds} times in virtual time")
        progress.begin()

    comparison = compare_with_virtual(
        plan, options.seeds, live_table(plan, say_row), save, lambda done: progress.advance(done, 0)
    )
    comparison_document(comparison, again).save(options.out)
    if options.json:
        say_json(comparison.to_dict())
    else:
        for line in comparison_lines(comparison):
            say(line)
        say_report(options.out)
    return 1 if comparison.far() or comparison.problems else 0


def progress_of(options: argparse.Namespace) -> Callable[[str], None]:
    """Return the printer for the live table. With ``--json`` it uses standard error."""
    stream = sys.stderr if options.json else sys.stdout
    return lambda line: print(line, file=stream, flush=True)
