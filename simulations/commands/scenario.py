"""``scenario`` and ``scenarios``: experiments with a report, and the list of them."""

import os
import sys
from pathlib import Path
lazy import argparse
lazy from collections.abc import Callable, Iterator, Sequence

from simulations.commands.terminal import (
    Progress,
    add_command,
    jobs_option,
    json_option,
    positive,
    say,
    say_json,
    say_report,
    writable,
)
from simulations.experiments.scenarios import SCENARIOS
from simulations.reports.report import Part, document
from simulations.reports.scenario import Run, Size, perform
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to", "goal_lines", "run_scenarios"]

FOLDER = Path("reports/scenarios")


def add_to(commands: Subparsers) -> None:
    """Add both subcommands."""
    command = add_command(
        commands,
        "scenario",
        "experiments: measured curves beside theory, with a report",
        "Run experiments in virtual time, and write what was measured beside what theory says.",
        """examples:
  python -m simulations scenario spread --tiny               seconds
  python -m simulations scenario all                         every experiment: minutes
  python -m simulations scenario lifeguard --seed 7 --out reports/lifeguard

exit status: 1 when a goal was missed.
""",
        parents=[json_option(), jobs_option()],
    )
    command.add_argument(
        "names",
        nargs="+",
        metavar="NAME",
        choices=[*SCENARIOS, "all"],
        help=f"{', '.join(SCENARIOS)}, or all",
    )
    size = command.add_mutually_exclusive_group()
    for choice, text in (
        (Size.TINY, "a trial run that takes seconds"),
        (Size.QUICK, "minutes for all of them (the default)"),
        (Size.FULL, "hours: the sizes of the papers (all: about five hours on two cores)"),
    ):
        size.add_argument(
            f"--{choice.value}", dest="size", action="store_const", const=choice, help=text
        )
    command.add_argument("--seed", type=positive, default=1, help="the first seed (1)")
    command.add_argument(
        "--out", type=Path, default=FOLDER, metavar="DIR", help=f"the report's directory ({FOLDER})"
    )
    command.set_defaults(do=scenario, size=Size.QUICK)

    command = add_command(
        commands,
        "scenarios",
        "list the experiments",
        "List the experiments and their questions.",
        """examples:
  python -m simulations scenarios
  python -m simulations scenarios --json                     with the number of runs of each size
""",
        parents=[json_option()],
    )
    command.set_defaults(do=scenarios)


def scenario(options: argparse.Namespace) -> int:
    """Run scenarios and write their report."""
    chosen = list(SCENARIOS) if "all" in options.names else list(dict.fromkeys(options.names))
    if not writable(options.out):
        return 2

    def save(parts: Sequence[Part], others: Sequence[str]) -> None:
        document(parts, options.size, options.seed).without(others).save(options.out)

    parts = run_scenarios(chosen, options.size, options.seed, options.jobs, save)
    if options.json:
        say_json(document(parts, options.size, options.seed).data)
    else:
        for line in goal_lines(parts):
            say(line)
        say_report(options.out)
    return 0 if all(part.met for part in parts) else 1


def run_scenarios(
    names: Sequence[str],
    size: Size,
    seed: int,
    jobs: int | None,
    save: Callable[[Sequence[Part], Sequence[str]], None],
) -> list[Part]:
    """Run the named scenarios with a progress bar, `jobs` runs at a time (default: one per core).

    After each scenario, `save` receives the finished parts and the remaining names, so an
    interrupted run still leaves a report.
    """
    chosen = [SCENARIOS[name] for name in names]
    runs: dict[str, list[Run]] = {name: [] for name in names}
    sizes = {s.name: len(s.sizes[size].cases) * s.sizes[size].seeds for s in chosen}
    total = sum(sizes.values())
    jobs = min(jobs or os.cpu_count() or 1, total)
    sys.stderr.write(f"... {total} runs, {jobs} at a time\n")
    progress = Progress(total, "runs")
    ended: dict[str, Part] = {}
    done = failed = 0
    for which, run in perform(chosen, size, seed=seed, jobs=jobs, tick=progress.tick):
        runs[which.name].append(run)
        done, failed = done + 1, failed + bool(run.error)
        progress.advance(done, failed)
        if len(runs[which.name]) == sizes[which.name]:
            ended[which.name] = Part.of(which, runs[which.name])
            save(
                [ended[name] for name in names if name in ended],
                [name for name in names if name not in ended],
            )
    return [ended[name] for name in names]


def goal_lines(parts: Sequence[Part]) -> Iterator[str]:
    """Yield the outcome of each goal as text."""
    for part in parts:
        yield part.scenario.title
        for goal in part.goals:
            yield f"  {'met   ' if goal.met else 'MISSED'}  {goal.text}: {goal.measured}"


def scenarios(options: argparse.Namespace) -> int:
    """List the scenarios."""
    if options.json:
        say_json(
            [
                {
                    "name": s.name,
                    "title": s.title,
                    "question": s.question,
                    "runs": {size.value: len(p.cases) * p.seeds for size, p in s.sizes.items()},
                }
                for s in SCENARIOS.values()
            ]
        )
        return 0
    for s in SCENARIOS.values():
        say(f"{s.name:10} {s.title}")
        say(f"{'':10} {s.question}")
    return 0
