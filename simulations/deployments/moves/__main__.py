"""``python -m simulations.deployments.moves [-seeds N | -seed N]``: search the lives of two pools.

People copy disks, rename and move machines, and change keys. The exit status is 1 if an event ran
in the wrong pool, was lost or was undone in silence, or if ordinary life needed a command.
"""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from typing import TYPE_CHECKING

from simulations.deployments.moves.draw import CHANGES, changes_of, draw
from simulations.deployments.moves.story import play, shrink

if TYPE_CHECKING:
    from collections.abc import Sequence

SITUATIONS = (
    "Copy", "Rename", "Move", "Wipe", "Retire", "ChangeKey", "RenameDatacenter", "Rotate",
    "PowerCut", "Isolate", "success before all have met", "set aside", "adopted", "discarded",
    "receipts gives 0", "receipts gives 2", "NewId", "owed, but not run",
)  # fmt: skip
"""What a search should have exercised. The names with a capital are steps."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    options = _options(argv)
    seeds = options.seed or range(1, options.seeds + 1)
    covered: Counter[str] = Counter()
    failures = []
    for seed in seeds:
        changes = options.changes or changes_of(seed)
        story = draw(seed, changes)
        site = play(story)
        covered += site.covered
        if options.seed:
            print(f"seed {seed}: border={story.border} has_one_seed={story.has_one_seed}")
            for at, text in site.fleet.record.actions:
                print(f"{at:8.2f}  {text}")
        for violation in site.violations if options.seed else site.violations[:1]:
            print(f"WRONG  seed {seed} ({', '.join(changes)}): {violation}", flush=True)
        if site.violations:
            failures.append((story, site.violations[0].split()[0]))
    if not options.seed:
        for situation in SITUATIONS:
            print(f"{situation:28}{covered[situation] or 'never':>7}")
    print(f"{len(seeds) - len(failures)} of {len(seeds)} seeds are right", flush=True)
    if failures and options.shrink:
        print(*shrink(*failures[0]), sep="\n")
    return 1 if failures else 0


def _options(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="simulations.deployments.moves", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("-seeds", type=int, default=40, metavar="N", help="run 1 to N (default 40)")
    which.add_argument("-seed", type=int, nargs="+", metavar="N", help="print these seeds' stories")
    parser.add_argument("-shrink", action="store_true", help="shrink the first story that fails")
    parser.add_argument(
        "-with",
        action="append",
        choices=CHANGES,
        dest="changes",
        metavar="CHANGE",
        help="make this change instead of the seed's own; repeatable. One of: %(choices)s",
    )
    options = parser.parse_args(argv)
    if options.seeds < 1:
        parser.error("-seeds must be at least 1")
    return options


if __name__ == "__main__":
    sys.exit(main())
