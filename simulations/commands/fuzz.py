"""``fuzz``: feed malformed input to every entry point for network and disk data."""

import os
from functools import partial
lazy import argparse

from simulations.commands.terminal import (
    Progress,
    add_command,
    jobs_option,
    json_option,
    positive,
    say,
    say_json,
)
from simulations.local.workers import in_processes
from simulations.selftest.fuzz import entries
from simulations.selftest.fuzz.fuzzer import Report, fuzz
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to"]


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "fuzz",
        "fuzz the network and disk decoders",
        "Feed malformed input to every entry point for network and disk data.",
        """examples:
  python -m simulations fuzz                                 50,000 inputs for each entry: a minute
  python -m simulations fuzz --entry snapshot --inputs 2000000

exit status: 1 when an input raised, took too long or made memory grow.
""",
        parents=[json_option(), jobs_option()],
    )
    command.add_argument("--inputs", type=positive, default=50_000, help="per entry (50000)")
    command.add_argument("--entry", choices=entries.NAMES, help="fuzz only this entry point")
    command.add_argument("--seed", type=int, default=1, help="random seed (1)")
    command.set_defaults(do=fuzz_entries)


def fuzz_entry(name: str, inputs: int, seed: int) -> Report:
    """Fuzz one entry point. Runs in a worker process."""
    (target,) = (target for target in entries.targets() if target.name == name)
    return fuzz(target, inputs, seed)


def fuzz_entries(options: argparse.Namespace) -> int:
    """Fuzz every entry, or one."""
    chosen = [name for name in entries.NAMES if options.entry in {name, None}]
    work = partial(fuzz_entry, inputs=options.inputs, seed=options.seed)
    progress, found = Progress(len(chosen), "entries"), {}
    # Use a new process per entry point: an earlier memory peak would hide later growth.
    for name, report in in_processes(
        work, chosen, options.jobs or os.cpu_count() or 1, tick=progress.tick, fresh=True
    ):
        found[name] = report
        progress.advance(len(found), sum(bool(r.findings) for r in found.values()))
    reports = [found[name] for name in chosen]
    if options.json:
        say_json([report.to_dict() for report in reports])
    else:
        say_reports(reports)
    return 1 if any(report.findings for report in reports) else 0


def say_reports(reports: list[Report]) -> None:
    """Print the summary table and the findings."""
    say(
        f"{'entry':10} {'inputs':>11} {'refused':>11} {'slowest ms':>11} {'grew by MiB':>12} findings"
    )
    for report in reports:
        say(
            f"{report.target:10} {report.inputs:11,} {report.refused:11,} "
            f"{report.slowest * 1000:11.1f} {report.growth / 2**20:12.1f} {len(report.findings):8}"
        )
        for finding in report.findings:
            say(f"  {finding}")
