"""``python -m simulations.restarts [-cycles N] [-seed N]``: kill and restart a node many times.

The exit status is 1 if an event recorded in the snapshot is redelivered, a Lamport time is reused,
the snapshot is corrupt, or rejoining takes over 35 s. With ``-agent`` a whole agent is killed, and it
is 1 if a feed lacks an accepted event, repeats one or breaks a sender's order.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import sys
import tempfile
from pathlib import Path

from simulations.restarts.cycles import run_cycles
from simulations.restarts.feed import kill_agent


def main() -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(prog="simulations.restarts", description=__doc__)
    parser.add_argument("-cycles", type=int, default=100, metavar="N", help="kills (default 100)")
    parser.add_argument("-seed", type=int, metavar="N", help="seed for the kill times")
    parser.add_argument("-agent", action="store_true", help="kill an agent, and check the feeds")
    options = parser.parse_args()
    logging.disable(logging.WARNING)  # warnings about the killed member are expected
    with tempfile.TemporaryDirectory(prefix="gossip-restarts-") as folder:
        run = _kill_agent if options.agent else _kill_node
        wrong = run(options.cycles, Path(folder), options.seed)
    for line in wrong:
        print(f"WRONG  {line}")
    return 1 if wrong else 0


def _kill_agent(cycles: int, folder: Path, seed: int | None) -> list[str]:
    report = asyncio.run(kill_agent(cycles, folder, seed=seed))
    print(f"cycles                     {report.kills}")
    for sender, names in report.accepted.items():
        print(f"{'accepted by ' + sender:27}{len(names)}")
    print(f"read at the victim         {report.read}")
    return report.wrong


def _kill_node(cycles: int, folder: Path, seed: int | None) -> list[str]:
    report = asyncio.run(run_cycles(cycles, folder, seed=seed))
    print(f"cycles                     {report.cycles}")
    print(f"events delivered           {report.events}")
    print(f"redelivered (unwritten)    {report.again}")
    print(f"slowest rejoin             {report.worst_rejoin:.2f} s")
    return report.wrong


if __name__ == "__main__":
    sys.exit(main())
