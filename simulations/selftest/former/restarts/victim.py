"""The released name of ``python -m simulations.selftest.restarts.victim``."""

from simulations.selftest.former import run

if __name__ == "__main__":
    run("restarts.victim")
