"""``consistency``: check three servers on etcd under faults."""

import argparse
import asyncio
import shutil
import tempfile
from contextlib import suppress
from pathlib import Path

from simulations.commands.terminal import Steps, add_command, say
from simulations.peers import find_peer
from simulations.plans.steps import PlanError, parse_seconds
from simulations.selftest.consistency.run import Run
lazy from simulations.commands.terminal import Subparsers

__all__ = ["add_to"]

OUTCOMES = ("ok", "false", "refused", "unsent", "unknown")


def add_to(commands: Subparsers) -> None:
    """Add the subcommand."""
    command = add_command(
        commands,
        "consistency",
        "check three servers on etcd under faults",
        "Check keys, locks and blocking queries while servers and etcd members fail.",
        """examples:
  python -m simulations consistency --seed 7 --duration 1h
  python -m simulations consistency --stale                  test the checker: this must fail

A run takes about 20 seconds longer than its --duration.

exit status: 1 after a violation. The history and the logs are then kept.
""",
    )
    command.add_argument("--seed", type=int, default=1, help="chooses the faults (1)")
    command.add_argument("--duration", type=duration, default="60s", help="such as 5m or 1h (60s)")
    command.add_argument("--stale", action="store_true", help="read with ?stale")
    command.add_argument(
        "--keep", type=Path, metavar="DIR", help="keep the logs in a new directory in DIR"
    )
    command.set_defaults(do=check_consistency)


def duration(text: str) -> float:
    """Parse a positive duration as plans do, and return seconds."""
    with suppress(PlanError):
        if (seconds := parse_seconds(text, "--duration")) > 0:
            return seconds
    raise argparse.ArgumentTypeError(f"{text!r} is not a duration such as 60s, 1m30s or 1h")


def check_consistency(options: argparse.Namespace) -> int:
    """Do one run and print its summary, also after Ctrl-C."""
    find_peer("etcd")
    if options.keep:
        options.keep.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix=f"consistency-{options.seed}-", dir=options.keep))
    run = Run(folder.absolute(), options.seed, stale=options.stale)
    say(f"Seed {options.seed}, {options.duration:g} s of faults, in {folder}")
    try:
        asyncio.run(run.execute(options.duration, Steps().on_progress))
    finally:
        say_counts(run)
    say("\n".join(f"FAILED: {problem}" for problem in run.problems) or "No violation.")
    if run.problems or options.keep:
        say(f"{'History and logs' if run.problems else 'Logs'}: {folder}")
    else:
        shutil.rmtree(folder)
    return 1 if run.problems else 0


def say_counts(run: Run) -> None:
    """Print operations by outcome and faults by kind."""
    rows = {
        kind: [counts[one] for one in OUTCOMES]
        for kind, counts in sorted(run.client.counts.items())
    }
    rows["total"] = [sum(column) for column in zip(*rows.values(), strict=True)]
    say(f"\n{'operation':10}" + "".join(f"{outcome:>10}" for outcome in OUTCOMES))
    for kind, row in rows.items():
        say(f"{kind:10}" + "".join(f"{number:10,}" for number in row))
    say(f"\n{'fault':20}{'times':>10}")
    for kind, times in sorted(run.faults.items()):
        say(f"{kind:20}{times:10,}")
    say(f"\n{run.bed.dropped:,} responses of etcd dropped, {run.checked:,} rounds checked.")
