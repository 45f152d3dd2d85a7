"""Look at the catalog after every write of further seeds, and print the failing stories."""

import argparse
import logging
import sys
from collections import Counter

from tests.agent.local.between_writes.draw import draw
from tests.agent.local.between_writes.play import play
from tests.agent.local.between_writes.shrink import shrink

COMMAND = "python -m tests.agent.local.between_writes"
SHRUNK = 3
"""The number of failing stories that are shrunk and printed. Each takes seconds."""


def search(first, last):
    """Print each failure, and what the seeds have drawn. Return the failing seeds."""
    counts = Counter()
    wrong = []
    for seed in range(first, last + 1):
        outcome = play(draw(seed))
        counts.update(outcome.counts)
        if outcome.faults:
            wrong.append(seed)
            print(f"seed {seed}: {outcome.faults[0].text}", flush=True)
            if len(wrong) <= SHRUNK:
                print(shrink(outcome), flush=True)
    for kind, count in sorted(counts.items()):
        print(f"{count:7} {kind}")
    print(f"{len(wrong)} of {last - first + 1} seeds fail:", *wrong)
    return wrong


def main(arguments=None):
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("last", type=int, help="the last seed")
    options = parser.parse_args(arguments)
    return 1 if search(options.first, options.last) else 0


if __name__ == "__main__":
    logging.disable(logging.WARNING)  # stories cause refused writes on purpose
    sys.exit(main())
