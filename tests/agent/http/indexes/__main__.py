"""Search further seeds for a blocking read that misses a change, on SQLite in virtual time."""

import argparse
import logging
import sys
from collections import Counter

from tests.agent.http.indexes.search import check_on_sqlite

COMMAND = "python -m tests.agent.http.indexes"


def search(first, last):
    """Print a line for each seed, and what was compared. Return the seeds with a fault."""
    changes = Counter()
    wrong = []
    for seed in range(first, last + 1):
        findings = check_on_sqlite(seed)
        changes.update(findings.changes)
        if findings.faults:
            wrong.append(seed)
            print(f"seed {seed}: WRONG\n{findings.describe()}", flush=True)
        else:
            print(f"seed {seed}: right after each of {findings.writes} writes", flush=True)
    for target, count in sorted(changes.items()):
        print(f"{count:7} changes of {target}")
    print(f"{len(wrong)} of {last - first + 1} seeds found a fault:", *wrong)
    return wrong


def main(arguments=None):
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("last", type=int, help="the last seed")
    options = parser.parse_args(arguments)
    logging.disable(logging.WARNING)
    return 1 if search(options.first, options.last) else 0


if __name__ == "__main__":
    sys.exit(main())
