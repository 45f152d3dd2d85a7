"""Say whether a start failed because the machine lacks files, processes, memory or CPU.

Nothing here refuses a plan beforehand: swap, quotas and other work make that a guess. Each cause
needs evidence from the failed start, and the original error stays in the message.
"""

import asyncio
import contextlib
import errno
import os
import re
import resource
import signal
import time
from pathlib import Path
from statistics import fmean
lazy from collections.abc import AsyncIterator, Mapping, Sequence

lazy from simulations.cluster.host import Host
lazy from simulations.local.process import Process

__all__ = ["explaining_shortage", "offer_to_oom_killer"]

PROC = Path("/proc")
MIN_AVAILABLE_KIB = 128 * 1024
"""With less memory available, Linux evicts the code that runs, and everything crawls."""
SAMPLE_SECONDS = 2.0
"""How long the agents' waiting for a core is measured after a timeout."""
MAX_WAITING = 0.25
"""The share of their time that agents may wait for a core. Idle ones stay far below it."""
_NO_FILES = (os.strerror(errno.EMFILE),)
_NO_PROCESSES = (os.strerror(errno.EAGAIN), "can't start new thread")
_NO_MEMORY = (os.strerror(errno.ENOMEM), "MemoryError")
"""Errors are recognized by their text, because most come from the end of an agent's log."""


def offer_to_oom_killer(process: Process) -> None:
    """Let Linux kill this process first if memory runs out.

    It would otherwise choose the largest one: this process, which then reports nothing, or another
    program of the user.
    """
    with contextlib.suppress(OSError):  # it has ended, or the system has no such file
        (PROC / f"{process.pid}/oom_score_adj").write_text("1000")


@contextlib.asynccontextmanager
async def explaining_shortage(hosts: Mapping[str, Host], planned: int) -> AsyncIterator[None]:
    """Put the machine's shortage, if it has one, before the error with which the block fails.

    The block adds the `planned` number of nodes to `hosts`, and starts them.
    """
    earlier_kills = _number_in("vmstat", "oom_kill")
    try:
        yield
    except (OSError, RuntimeError) as error:
        processes = [host.agent.process for host in hosts.values() if host.running]
        shortage = _limit_in(str(error)) or _kill_for_memory(processes, earlier_kills)
        if not shortage and isinstance(error, TimeoutError):
            shortage = _lack_of_memory() or await _lack_of_cpu(processes)
        if not shortage:
            raise
        started = sum(host.has_started for host in hosts.values())
        kind = next(one for one in (TimeoutError, OSError, RuntimeError) if isinstance(error, one))
        raise kind(
            f"this machine cannot carry the plan: {shortage}.\n"
            f"{started} of {planned} agents had started. "
            f"Use fewer nodes or --jobs, or a larger machine.\n{error}"
        ) from error


def _limit_in(message: str) -> str:
    """Name the limit that an error message shows to be reached, or return an empty string."""
    if any(text in message for text in _NO_FILES):
        limit, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        return f"it allows no more open files (`ulimit -n` is {limit})"
    if any(text in message for text in _NO_PROCESSES):
        return (
            "it allows no more processes or threads (see `ulimit -u`, or a container's pids limit)"
        )
    if any(text in message for text in _NO_MEMORY):
        return "it has too little memory"
    return ""


def _kill_for_memory(processes: Sequence[Process], earlier_kills: int | None) -> str:
    was_killed = any(process.exit_status == -signal.SIGKILL for process in processes)
    if was_killed and _number_in("vmstat", "oom_kill") != earlier_kills:
        return "it has too little memory, so Linux killed an agent"
    return ""


def _lack_of_memory() -> str:
    available = _number_in("meminfo", "MemAvailable")
    if available is not None and available < MIN_AVAILABLE_KIB:
        return f"it has too little memory, with {available // 1024} MiB left"
    return ""


async def _lack_of_cpu(processes: Sequence[Process]) -> str:
    """Measure how long the agents wait for a core. Other work on the machine counts too."""
    began, before = time.monotonic(), _seconds_waited(processes)
    await asyncio.sleep(SAMPLE_SECONDS)
    after = _seconds_waited(processes)
    waits = [after[pid] - before[pid] for pid in before.keys() & after.keys()]
    share = fmean(waits or [0.0]) / (time.monotonic() - began)
    if share < MAX_WAITING:
        return ""
    # A wait is counted when it ends, so one that began before the sample can make this exceed 1.
    return f"it has too little CPU, so the agents wait for a core {min(share, 1):.0%} of the time"


def _seconds_waited(processes: Sequence[Process]) -> dict[int, float]:
    """Return how long each process's main thread has waited for a core, by pid."""
    found = {}
    for process in processes:
        with contextlib.suppress(OSError):  # it has ended, or the kernel keeps no such counts
            _, nanoseconds, _ = (PROC / f"{process.pid}/schedstat").read_text().split()
            found[process.pid] = int(nanoseconds) / 1e9
    return found


def _number_in(file: str, name: str) -> int | None:
    """Return a named number from a file in /proc, or None if this system does not show it."""
    try:
        text = (PROC / file).read_text()
    except OSError:
        return None
    found = re.search(rf"^{name}:? +(\d+)", text, re.MULTILINE)
    return int(found[1]) if found else None
