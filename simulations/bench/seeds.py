"""``python -m simulations.bench.seeds``: the CPU time of a test with 50 seeds. It needs pytest."""

import resource
import subprocess
import sys

from simulations.bench.figure import Goal
from simulations.local.scratch import ScratchFolder

TEST = """
import pytest

@pytest.mark.gossip_cluster(nodes=5, seeds=50)
async def test_five_members_for_two_minutes(gossip_cluster):
    await gossip_cluster.chaos(120)
"""
CPU_GOAL = Goal(60, against=None)


def main() -> int:
    """Run the test in a pytest of its own; returns the exit status."""
    with ScratchFolder("seeds-") as folder:
        (folder / "test_seeds.py").write_text(TEST)
        done = subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=folder, check=False)
    if done.returncode == 0:
        usage = resource.getrusage(resource.RUSAGE_CHILDREN)
        cpu = usage.ru_utime + usage.ru_stime
        print(f"CPU of 50 seeds, s {cpu:7.1f}  {CPU_GOAL}: {CPU_GOAL.judge(cpu).value}")
    return done.returncode


if __name__ == "__main__":
    sys.exit(main())
