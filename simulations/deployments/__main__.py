"""``python -m simulations.deployments [-seeds N | -seed N]``: search the life of a fleet.

People deploy to real agents in virtual time, while machines fail. The exit status is 1 if a handler
ran where it should not, or a command said something other than what the handlers and checks did.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from typing import TYPE_CHECKING

from simulations.deployments.draw import FEATURES, draw
from simulations.deployments.story import play, shrink

if TYPE_CHECKING:
    from collections.abc import Sequence

SITUATIONS = (
    "Deploy", "-retain", "-batch", "-healthy", "two commands at once", "KillCommands", "Resume",
    "ReuseId", "forgotten event", "Maintain", "Retag", "SetHandler", "Join", "join during a command",
    "Stop", "Kill", "left during a calm", "dead during a calm", "Partition", "FillDisk", "Truncate",
    "lost disk", "Incident", "successful run", "failed run", "status 0", "status 2",
    "receipts must give 0", "receipts must give 2", "receipts must give 0 or 2", "Rotate",
    "owed, but not run",
)  # fmt: skip
"""What a search should have exercised. The names with a capital are steps."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    options = _options(argv)
    seeds = range(1, options.seeds + 1) if options.seed is None else [options.seed]
    covered: Counter[str] = Counter()
    failures = []
    for seed in seeds:
        story = draw(seed, options.features)
        stage = play(story)
        history = stage.history
        covered += stage.covered
        covered.update(f"status {command.status}" for command in history.commands)
        covered.update(
            "successful run" if one.has_succeeded else "failed run" for one in history.runs
        )
        if options.seed is not None:
            for at, text in stage.fleet.record.actions:
                print(f"{at:8.2f}  {text}")
        for violation in stage.violations:
            print(f"WRONG  seed {seed}: {violation}", flush=True)
        if stage.violations:
            failures.append((story, stage.violations[0].split()[0]))
    for situation in SITUATIONS:
        print(f"{situation:26}{covered[situation] or 'never':>7}")
    print(f"{len(seeds) - len(failures)} of {len(seeds)} seeds are right", flush=True)
    if failures and options.shrink:
        print(*shrink(*failures[0]), sep="\n")
    return 1 if failures else 0


def _options(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="simulations.deployments", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("-seeds", type=int, default=40, metavar="N", help="run 1 to N (default 40)")
    which.add_argument("-seed", type=int, metavar="N", help="run one seed, and print its story")
    parser.add_argument("-shrink", action="store_true", help="shrink the first story that fails")
    parser.add_argument(
        "-with",
        action="append",
        default=[],
        choices=FEATURES,
        dest="features",
        metavar="FEATURE",
        help="add this to every seed; repeatable. One of: %(choices)s",
    )
    options = parser.parse_args(argv)
    if options.seeds < 1:
        parser.error("-seeds must be at least 1")
    return options


if __name__ == "__main__":
    sys.exit(main())
