"""Updates the list of the public surface from this build."""

import sys
from argparse import ArgumentParser

from tests.support.surface.collect import KINDS, collect
from tests.support.surface.listing import COMMAND, LIST, update

if __name__ == "__main__":
    parser = ArgumentParser(prog=COMMAND, description=f"Add the new entries to {LIST.name}.")
    parser.add_argument(
        "--remove",
        action="store_true",
        help="also remove the entries that are gone or changed; each needs its step in CHANGELOG.md",
    )
    options = parser.parse_args()
    found = {line for kind in KINDS for line in collect(kind)}
    sys.exit(update(LIST, found, remove=options.remove))
