"""``python -m simulations.bench.plan_size``: what ``gossip simulate run`` costs as a plan grows.

It runs the real command once for each size, with all invariants of a pool that starts joined. One
node is killed. The figures are those of the whole process, including Python's start.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final
lazy from collections.abc import Sequence

from simulations.bench.options import parse_comparison
from simulations.local.python import python_module

__all__ = ["PLAN", "SECONDS", "SIZES", "cost", "main"]

SIZES: Final = (100, 1000, 10_000)
"""The largest takes minutes, so no test runs it."""
SECONDS: Final = 10
PLAN: Final = """\
joined = true
seconds = {seconds}
steps = [{{ at = 1, do = "kill", nodes = "last:1" }}]
"""
"""The plan, as the manual shows it."""
_RSS_PER_MIB: Final = 2**20 if sys.platform == "darwin" else 2**10


def cost(nodes: int, seconds: int) -> dict[str, float]:
    """Run the plan. Return its ``cpu`` in seconds, and its peak of resident ``memory`` in MiB.

    Raises:
        RuntimeError: the command failed.
    """
    with tempfile.TemporaryDirectory() as folder:
        plan = Path(folder, "kill.toml")
        plan.write_text(PLAN.format(seconds=seconds), "utf-8")
        command = [*python_module("simulations"), "run", str(plan), "--nodes", str(nodes)]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as child:
            _, status, usage = os.wait4(child.pid, 0)  # `wait` does not return the usage
            child.returncode = os.waitstatus_to_exitcode(status)
    if child.returncode:
        raise RuntimeError(f"the plan with {nodes} nodes ended with status {child.returncode}")
    return {"cpu": usage.ru_utime + usage.ru_stime, "memory": usage.ru_maxrss / _RSS_PER_MIB}


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.plan_size", description=__doc__
    )
    options = parse_comparison(
        parser,
        arguments,
        {"systems": ["simulator"], "n": [str(nodes) for nodes in SIZES]},
        {"seconds": (SECONDS, "the plan's length in virtual time")},
        formats=("text", "json"),
    )
    rows = []  # in the form that `simulations.bench.page` reads
    for nodes in map(int, options.n):
        try:
            used = cost(nodes, options.seconds)
        except RuntimeError as error:
            print(f"error: {error}", file=sys.stderr)
            return 1
        if options.format == "text":
            print(
                f"{nodes} nodes: {used['cpu']:.1f} s of CPU, {used['memory']:.0f} MiB", flush=True
            )
        rows += [
            {"figure": f"plan at {nodes}", "quantity": quantity, "samples": {"simulator": [value]}}
            for quantity, value in used.items()
        ]
    if options.format == "json":
        print(json.dumps({"figures": rows}))
    return 0


if __name__ == "__main__":
    sys.exit(main())
