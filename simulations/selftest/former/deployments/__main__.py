"""The released name of ``python -m simulations.selftest.deployments``."""

from simulations.selftest.former import run

if __name__ == "__main__":
    run("deployments")
