"""``python -m simulations.bench.fire``: the CPU that a fired event costs a pool of library members.

The members are real `Cluster`s on a simulated network, so every run does the same work. To compare two
builds on a busy machine, count the instructions of a short and a long run, and subtract::

    PYTHONHASHSEED=0 valgrind --tool=cachegrind --cache-sim=no python -P fire.py -fires 200
"""

import argparse
import asyncio
import gc
import sys
import time
from contextlib import AsyncExitStack
lazy from collections.abc import Sequence

from gossip import Cluster, Config, UserEvent
from simulations.virtual import VirtualLoop

SETTLE = 10.0
"""Virtual seconds in which the news of the joins, or the last event, reaches every member."""
PAUSE = 0.01
"""Virtual seconds between two fires."""


async def measure(members: int, fires: int) -> float:
    """Return the CPU seconds per event, for its sender and all receivers together."""
    async with AsyncExitStack() as stack:
        sender, *others = [
            await stack.enter_async_context(Cluster(Config.lan(f"node-{number}")))
            for number in range(members)
        ]
        for other in others:
            await other.join(sender.local_address)
        await asyncio.sleep(SETTLE)
        readers = [asyncio.create_task(_read(one, fires)) for one in (sender, *others)]
        await asyncio.sleep(0)
        gc.collect()  # or the start decides whether a full collection falls into the run
        began = time.process_time()
        for _ in range(fires):
            await sender.fire("deploy", b"x" * 30, coalesce=False)
            await asyncio.sleep(PAUSE)
        await asyncio.wait_for(asyncio.gather(*readers), SETTLE)
        return (time.process_time() - began) / fires


async def _read(cluster: Cluster, fires: int) -> None:
    events = cluster.subscribe(kinds=(UserEvent,))
    for _ in range(fires):
        await anext(events)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.fire",
        description="Measure the CPU that an event costs its sender and its receivers together.",
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    parser.add_argument("-members", "--members", type=int, default=3, help="size of the pool")
    parser.add_argument("-fires", "--fires", type=int, default=2000, help="events to fire")
    options = parser.parse_args(arguments)
    if min(options.members, options.fires) <= 0:
        parser.error("-members and -fires must be positive")
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        seconds = runner.run(measure(options.members, options.fires))
    sys.stdout.write(f"{seconds * 1e6:,.0f} µs of CPU per event\n")
    return 0


if __name__ == "__main__":
    sys.exit(main())
