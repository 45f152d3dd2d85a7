"""The released name of ``python -m simulations.selftest.incidents``."""

from simulations.selftest.former import run

if __name__ == "__main__":
    run("incidents")
