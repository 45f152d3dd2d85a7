"""``python -m simulations.bench.syncs OTHER``: what slow syncs cost a burst of events and their runs.

Two agents run a handler for each event, and each of their syncs takes 20 ms longer. Twenty clients
fire 200 events at one of them. This checkout and the one in the folder OTHER take turns. The exit
status is 1 if the median here is over half a second longer, for the fires or until the last run.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

from gossip.system.paths import is_folder
from simulations.local.agent import our_agent
from simulations.local.ports import Ports
from simulations.local.wait import eventually

CLIENTS, FIRES_EACH = 20, 10
ALLOWANCE = 0.5
"""Seconds by which this checkout may be slower."""
WITHIN = 120.0
"""Seconds for each stage."""
_AGENT = """
import os, sys, time
sys.path[:0] = [{checkout!r}, {checkout!r} + "/simulations/toplevel"]
def slowed(descriptor, sync=os.fsync):
    time.sleep(0.02)
    sync(descriptor)
os.fsync = os.fdatasync = slowed
from gossip_agent_main import main
sys.exit(main())
"""


async def measure(checkout: Path, folder: Path, ports: Ports) -> tuple[float, float]:
    """Return the seconds until the last answer, and until the last run."""
    command = sys.executable, "-P", "-c", _AGENT.format(checkout=str(checkout)), "agent"
    runs = folder / "runs"
    runs.touch()
    flags = ["-dns-port=-1", f"-event-handler=user:job=echo >>{runs}"]
    agents = [
        our_agent(
            name, ports=ports, folder=folder / name, server=False, command=command, arguments=flags
        )
        for name in ("one", "two")
    ]

    async def client() -> None:
        for _ in range(FIRES_EACH):
            await agents[0].fire("job")

    async def have_run(events: int) -> None:
        total = events * len(agents)
        await eventually(lambda: runs.stat().st_size >= total, within=WITHIN, every=0.005)

    async with AsyncExitStack() as stack:
        for agent in agents:
            stack.push_async_callback(agent.process.close)
            await agent.restart(WITHIN)
        await agents[1].join([agents[0].gossip])
        await agents[0].fire("job")
        await have_run(1)
        await asyncio.sleep(1)  # the burst begins on an idle disk
        began = time.monotonic()
        await asyncio.gather(*(client() for _ in range(CLIENTS)))
        fired = time.monotonic() - began
        await have_run(1 + CLIENTS * FIRES_EACH)
        return fired, time.monotonic() - began


def main() -> int:
    """Print each round and the differences of the medians."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("other", type=Path, help="a checkout of another release")
    parser.add_argument("-rounds", type=int, default=5)
    options = parser.parse_args()
    checkouts = {"here": Path(__file__).resolve().parents[2], "other": options.other.resolve()}
    if not is_folder(checkouts["other"] / "gossip"):
        parser.error(f"{options.other} is no checkout")
    times: dict[str, list[tuple[float, float]]] = {name: [] for name in checkouts}
    for _ in range(options.rounds):
        for name, checkout in checkouts.items():
            with tempfile.TemporaryDirectory() as folder, Ports() as ports:
                fired, ran = asyncio.run(measure(checkout, Path(folder), ports))
            times[name].append((fired, ran))
            print(f"{name:5}  fires {fired:.2f} s  runs {ran:.2f} s", flush=True)
    here, other = (
        [median(column) for column in zip(*rows, strict=True)] for rows in times.values()
    )
    fires, runs = here[0] - other[0], here[1] - other[1]
    print(f"here minus other, medians: fires {fires:+.2f} s  runs {runs:+.2f} s")
    return int(max(fires, runs) > ALLOWANCE)


if __name__ == "__main__":
    sys.exit(main())
