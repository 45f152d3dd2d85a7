"""Adds this build's new entries to the list of the public surface."""

import sys

from tests.support.surface.collect import KINDS, collect
from tests.support.surface.listing import LIST, add

if __name__ == "__main__":
    sys.exit(add(LIST, {line for kind in KINDS for line in collect(kind)}))
