"""Compare the reports of further seeds with the witness file, or write the plan of one seed."""

import argparse
import sys
from functools import partial
from pathlib import Path

from tests.simulations.witness.__main__ import search
from tests.simulations.witness.user_code.draw import draw
from tests.simulations.witness.user_code.search import check, write

COMMAND = "python -m tests.simulations.witness.user_code"


def main(arguments=None):
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("first", type=int, help="the first seed")
    parser.add_argument("last", type=int, nargs="?", help="the last seed; by default the first")
    parser.add_argument("--write", type=Path, metavar="DIR", help="only write the first plan there")
    parser.add_argument("--gossip", type=Path, help="the command of another release to test")
    options = parser.parse_args(arguments)
    if options.write:
        options.write.mkdir(parents=True, exist_ok=True)
        write(draw(options.first), options.write)
        return 0
    check_seed = check
    if options.gossip:
        check_seed = partial(check, simulate=[options.gossip.absolute(), "simulate"])
    last = options.first if options.last is None else options.last
    return 1 if search(options.first, last, check_seed) else 0


if __name__ == "__main__":
    sys.exit(main())
