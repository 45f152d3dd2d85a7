"""Measure whether this machine is too busy for a run in real time.

A probe notes how late it wakes from short sleeps, and how long a little work takes once a second.
Sleeps alone miss an overload, because Linux prefers a process that was idle. Unlike the load
average, the probe also sees a container's quota and a suspended machine. It is a process, because
a thread would keep its owner out of a user namespace.
"""

import subprocess
import sys
from statistics import median
from typing import Self

__all__ = ["Lateness"]

MAX_STALL = 0.5
"""Seconds. One stall of this length can expire the usual timeout of a heartbeat."""
MAX_SLOWDOWN = 5.0
"""How many times longer than on a free core the probe's work may take, in the median."""
MIN_SAMPLES = 3
_PROBE = """
import select, time
notes = []
ticks = 0
ended = False
while not ended:
    began = time.monotonic()
    ticks += 1
    if ticks % 20 == 0:
        until = time.process_time() + 0.015
        while time.process_time() < until:
            sum(range(10000))
        notes.append(("work", time.time(), (time.monotonic() - began) / 0.015))
    ended = select.select([0], [], [], 0.05)[0]
    if (late := time.monotonic() - began - 0.05) > 0.1:
        notes.append(("stall", time.time() - late, late))
for note in notes:
    print(*note)
"""
"""It ends when its input does, so also when its owner is killed."""


class Lateness:
    """A context manager that runs the probe. Ask for the `warning` afterwards."""

    def __init__(self) -> None:
        self.stalls: list[tuple[float, float]] = []
        """The Unix time and the length of each wait."""
        self.slowdowns: list[tuple[float, float]] = []
        """The Unix time of each piece of work, and its real time divided by its CPU time."""

    def __enter__(self) -> Self:
        self.probe = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", _PROBE],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # as the programs have: Linux may share the cores by session
        )
        return self

    def __exit__(self, *_error: object) -> None:
        for line in self.probe.communicate()[0].splitlines():
            kind, at, value = line.split()
            notes = self.stalls if kind == b"stall" else self.slowdowns
            notes.append((float(at), float(value)))

    def warning(self, start: float, seconds: float) -> str:
        """Return a warning if the machine was too busy in the `seconds` from Unix time `start`."""
        end = start + seconds
        stall = max((min(at + late, end) - max(at, start) for at, late in self.stalls), default=0)
        slowdowns = [factor for at, factor in self.slowdowns if start <= at <= end]
        if stall >= MAX_STALL:
            evidence = f"a process waited {stall:.1f} s for a core"
        elif len(slowdowns) >= MIN_SAMPLES and median(slowdowns) >= MAX_SLOWDOWN:
            evidence = f"work took {median(slowdowns):.0f} times as long as on a free core"
        else:
            return ""
        return (
            f"The machine was too busy to trust the verdict: {evidence}. "
            "Use fewer --jobs or nodes, or stop other work."
        )
