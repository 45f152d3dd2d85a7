"""Keeps commands of earlier manuals working, such as ``python -m simulations.restarts``.

`simulations/__init__.py` adds this folder to the package's path. So each module here is found
under its released name, and runs the module of the same name in `simulations/selftest/`.
"""

import runpy

__all__ = ["run"]


def run(name: str) -> None:
    """Run a module of `simulations.selftest` as the main program."""
    # With `alter_sys`, the workers of multiprocessing find the functions of the real module.
    runpy.run_module(f"simulations.selftest.{name}", run_name="__main__", alter_sys=True)
