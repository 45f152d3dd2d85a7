"""Check the promise of retained events under random faults. The exit status is 1 if a rule is broken."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from typing import TYPE_CHECKING

from simulations.campaign.retained.rounds import SITUATIONS, run

if TYPE_CHECKING:
    from collections.abc import Sequence


def main(argv: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(prog="simulations.campaign.retained", description=__doc__)
    which = parser.add_mutually_exclusive_group()
    which.add_argument("-seeds", type=int, default=40, metavar="N", help="run 1 to N (default 40)")
    which.add_argument("-seed", type=int, metavar="N", help="run one seed, and print its story")
    options = parser.parse_args(argv)
    if options.seeds < 1:
        parser.error("-seeds must be at least 1")
    seeds = range(1, options.seeds + 1) if options.seed is None else [options.seed]
    covered: Counter[str] = Counter()
    right = 0
    for seed in seeds:
        result = run(seed)
        covered += result.covered
        right += not result.violations
        if options.seed is not None:
            print("\n".join(result.story))
        for violation in result.violations:
            print(f"WRONG  seed {seed}: {violation}", flush=True)
    for situation in SITUATIONS:
        print(f"{situation:20}{covered[situation] or 'never':>7}")
    print(f"{right} of {len(seeds)} seeds are right")
    return 0 if right == len(seeds) else 1


if __name__ == "__main__":
    sys.exit(main())
