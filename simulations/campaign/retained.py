"""``python -m simulations.campaign.retained``: `simulations.deployments`, always with retained events."""

import sys

from simulations.deployments.__main__ import main

if __name__ == "__main__":
    sys.exit(main(["-with=retain", "-with=forget", "-with=short-retention", *sys.argv[1:]]))
