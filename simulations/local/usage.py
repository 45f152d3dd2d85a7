"""Measure the CPU time and memory of other processes on Linux."""

import time
from dataclasses import dataclass
from pathlib import Path

__all__ = ["Memory", "cpu_seconds", "memory"]


def cpu_seconds(pid: int) -> float:
    """Return the user and system CPU time of all threads, with nanosecond resolution."""
    # Build the clock id as clock_getcpuclockid(3) does. /proc/PID/stat is too coarse: its 10 ms
    # step is a third of what an idle agent uses. The clock is the sum of /proc/PID/task/*/schedstat,
    # and also keeps the time of threads that have ended.
    return time.clock_gettime_ns((~pid << 3) | 2) / 1e9


@dataclass(frozen=True, slots=True)
class Memory:
    """Resident and proportional set size, in bytes."""

    rss: int
    pss: int


def memory(pid: int) -> Memory:
    """Return the current memory use of a process."""
    fields = {}
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()[1:]:
        name, _, rest = line.partition(":")
        fields[name] = int(rest.split()[0]) * 1024
    return Memory(fields["Rss"], fields["Pss"])
