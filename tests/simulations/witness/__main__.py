"""Compare the reports of further seeds with the witness, or print the plan of one seed."""

import argparse
import json
import sys
from collections import Counter

from tests.simulations.witness.draw import draw
from tests.simulations.witness.search import check

COMMAND = "python -m tests.simulations.witness"


def check_seed(seed):
    return check(draw(seed), seed)


def search(first, last, findings_of=check_seed):
    """Print a line for each seed, and what was compared. Return the seeds with a difference."""
    counts = Counter()
    wrong = []
    for seed in range(first, last + 1):
        findings = findings_of(seed)
        counts.update(findings.counts)
        print(f"seed {seed}: {'WRONG' if findings.differences else 'right'}", flush=True)
        for difference in findings.differences:
            print(f"  {difference}", flush=True)
        if findings.differences:
            wrong.append(seed)
    for kind, count in sorted(counts.items()):
        print(f"{count:7} {kind}")
    print(f"{len(wrong)} of {last - first + 1} reports differ from the witness:", *wrong)
    return wrong


def main(arguments=None):
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument(
        "first", type=int, help="the first seed. Alone, its plan is printed as JSON"
    )
    parser.add_argument("last", type=int, nargs="?", help="the last seed")
    options = parser.parse_args(arguments)
    if options.last is None:
        print(json.dumps(draw(options.first), indent=1))
        return 0
    return 1 if search(options.first, options.last) else 0


if __name__ == "__main__":
    sys.exit(main())
