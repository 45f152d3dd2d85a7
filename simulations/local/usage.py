"""Measure the CPU time and memory of other processes on Linux."""

import contextlib
import os
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
lazy from collections.abc import Iterator

__all__ = ["Memory", "cpu_seconds", "memory", "python_compiled"]


_BYTECODE = ("PYTHONPYCACHEPREFIX", "PYTHONDONTWRITEBYTECODE")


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


@contextlib.contextmanager
def python_compiled() -> Iterator[None]:
    """Let Python processes started in this block cache bytecode, as an installed package does.

    Otherwise, with PYTHONDONTWRITEBYTECODE or read-only sources, measurements would include
    compiling every module.
    """
    before = {name: os.environ.get(name) for name in _BYTECODE}
    with tempfile.TemporaryDirectory(prefix="gossip-bytecode-") as folder:
        os.environ.update(dict(zip(_BYTECODE, (folder, ""), strict=True)))
        try:
            yield
        finally:
            for name, value in before.items():
                if value is None:
                    del os.environ[name]
                else:
                    os.environ[name] = value
