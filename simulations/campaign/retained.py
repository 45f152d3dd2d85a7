"""``python -m simulations.campaign.retained``: a name that the search of deployments once had.

It replaces itself with that command, since `simulations.deployments` builds on this package.
"""

import os
import sys

COMMAND = "-m", "simulations.deployments", "-with=retain", "-with=forget", "-with=short-retention"

if __name__ == "__main__":
    os.execv(sys.executable, [sys.executable, *COMMAND, *sys.argv[1:]])  # noqa: S606 - ourselves
