"""``python -m simulations.campaign.retained``: a name that the search of deployments once had.

It replaces itself with that command, since the search builds on this package.
"""

import os
import sys

SEARCH = "simulations.selftest.deployments"
FEATURES = "-with=retain", "-with=forget", "-with=short-retention"

if __name__ == "__main__":
    command = [sys.executable, "-m", SEARCH, *FEATURES, *sys.argv[1:]]
    os.execv(sys.executable, command)  # noqa: S606 - ourselves
