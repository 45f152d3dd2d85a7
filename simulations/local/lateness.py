"""Measure whether this machine is too busy for a run in real time.

A probe sleeps again and again, and notes how late it wakes. The programs under test wait for a core
at least as long. Unlike the load average, this also sees a container's quota and a suspended
machine. The probe is a process, because a thread would keep its owner out of a user namespace.
"""

from __future__ import annotations

import subprocess
import sys
from typing import Self

__all__ = ["Lateness"]

MAX_STALL = 0.5
"""Seconds. One stall of this length can expire the usual timeout of a heartbeat."""
MAX_SHARE = 0.25
"""The share of a run's time that the probe may spend waiting for a core."""
_PROBE = """
import select, time
stalls = []
ended = False
while not ended:
    due = time.monotonic() + 0.02
    ended = select.select([0], [], [], 0.02)[0]
    if (late := time.monotonic() - due) > 0.002:
        stalls.append((time.time() - late, late))
for stall in stalls:
    print(*stall)
"""
"""It ends when its input does, so also when its owner is killed."""


class Lateness:
    """A context manager that runs the probe. Ask for the `warning` afterwards."""

    def __init__(self) -> None:
        self.stalls: list[tuple[float, float]] = []
        """The Unix time and the length of each wait."""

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
            at, seconds = line.split()
            self.stalls.append((float(at), float(seconds)))

    def warning(self, start: float, seconds: float) -> str:
        """Return a warning if the machine was too busy in the `seconds` from Unix time `start`."""
        overlaps = (min(at + late, start + seconds) - max(at, start) for at, late in self.stalls)
        waits = [overlap for overlap in overlaps if overlap > 0]
        if not waits or (max(waits) < MAX_STALL and sum(waits) < MAX_SHARE * seconds):
            return ""
        return (
            "The machine was too busy to trust the verdict: an idle process waited for a core "
            f"{100 * sum(waits) / seconds:.0f} % of the time, and up to {max(waits):.2f} s at once. "
            "Use fewer --jobs or nodes, or stop other work."
        )
