"""``python -m simulations.bench.silence``: how soon all announce a power loss, in virtual time.

It compares `Config.silence_grace` with the baseline ``lifeguard``. Each run has a new pool with the
LAN defaults, no packet loss, and one death. Its seed is its number, so the figures repeat exactly.
"""

import argparse
import json
import statistics
import sys
from math import ceil
from random import Random
from typing import Any, Final
lazy from collections.abc import Iterator, Sequence

from gossip.config import Config
from gossip.events import MemberFailed
from gossip.swim.suspicion import suspicion_bounds
from simulations.bench.options import parse_comparison
from simulations.experiments.scenarios.support.recorder import Recorder
from simulations.plans.protocols import OURS, PROTOCOLS
from simulations.world.shared import SharedWorld, rare_collections
from simulations.world.switches import without

__all__ = ["DEATHS", "main", "time_to_announce"]

SYSTEMS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "grace": (OURS, {"silence_grace": 3.0}),
    "lifeguard": ("lifeguard", {}),
}
"""The protocol and the settings of each system."""
DEATHS: Final = {30: 41, 100: 21, 1000: 7}
"""The runs for each size of the pool. One among 1,000 members takes seconds of CPU."""
WITHIN = 120.0
"""Virtual seconds by which all must have announced the death."""


def time_to_announce(system: str, members: int, seed: int) -> float:
    """Return the seconds from one member's power loss until the last other member announces it."""
    protocol, settings = SYSTEMS[system]
    rng = Random(seed)
    recorder = Recorder(MemberFailed)
    with without(PROTOCOLS[protocol]) as needed, rare_collections():
        world = SharedWorld(members, seed, watch=recorder, **settings, **needed)
        world.run(1 + rng.random())  # every member has begun to probe
        died_at = world.now
        world.kill(rng.choice(world.running()), machine=True)
        world.run_until(lambda: len(recorder.told_events) >= members - 1, WITHIN, every=0.1)
    return recorder.told_events[-1].at - died_at


def _figures(
    systems: Sequence[str], sizes: Sequence[int], share: float
) -> Iterator[dict[str, Any]]:
    """Yield the rows of the report, in the form that `simulations.bench.page` reads."""
    for members in sizes:
        seeds = range(1, ceil(DEATHS[members] * share) + 1)
        for system in systems:
            _, tolerated, _ = suspicion_bounds(Config(name="any", **SYSTEMS[system][1]), members)
            times = [time_to_announce(system, members, seed) for seed in seeds]
            for quantity, samples in (("tolerated", [tolerated]), ("all", times)):
                figure = f"silence at {members}"
                yield {"figure": figure, "quantity": quantity, "samples": {system: samples}}


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(
        prog="python -m simulations.bench.silence", description=__doc__
    )
    options = parse_comparison(
        parser,
        arguments,
        {"systems": SYSTEMS, "n": [str(members) for members in DEATHS]},
        {"share": (1.0, "multiplies the number of runs")},
        formats=("text", "json"),
    )
    rows = _figures(options.systems, [int(size) for size in options.n], options.share)
    if options.format == "json":
        print(json.dumps({"figures": list(rows)}))
        return 0
    for row in rows:
        for system, samples in row["samples"].items():
            print(
                f"{row['figure']}, {system}, {row['quantity']}: {statistics.median(samples):.2f} s"
                + (
                    f" (median of {len(samples)}), at most {max(samples):.2f} s"
                    if samples[1:]
                    else ""
                )
            )
    return 0


if __name__ == "__main__":
    sys.exit(main())
