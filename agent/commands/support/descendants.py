"""Ends a child process together with the processes that descend from it.

A process group of its own would be simpler. But the child could then no longer read the terminal,
as ``sudo`` and ``ssh`` do, and a supervisor that kills our group would miss it.

A daemon, which has lost its parent or has its own session, is left alone. Without Linux's
``/proc``, only the child itself is known.
"""

import os
import signal
import time
lazy import subprocess
lazy from collections.abc import Callable

from agent.process.table import processes_in_session

__all__ = ["END_TIMEOUT", "POLL_INTERVAL", "end"]

END_TIMEOUT = 5.0
"""Seconds between SIGTERM and SIGKILL."""
POLL_INTERVAL = 0.05


def end(child: subprocess.Popen[bytes], is_urgent: Callable[[], bool]) -> None:
    """Send SIGTERM to all. Kill those left after `END_TIMEOUT`, or as soon as `is_urgent`."""
    deadline = time.monotonic() + END_TIMEOUT
    family = _signal_all({child.pid}, signal.SIGTERM)
    while (family or child.poll() is None) and time.monotonic() < deadline and not is_urgent():
        time.sleep(POLL_INTERVAL)
        family = _living(family)
    _signal_all(family, signal.SIGKILL)
    child.kill()
    child.wait()


def _signal_all(roots: set[int], number: int) -> set[int]:
    """Signal processes and their descendants. Return those that got the signal.

    They are stopped first: a process born during the search would lose its parent, and be missed.
    """
    stopped: set[int] = set()
    found = roots
    while new := {pid for pid in found - stopped if _send(pid, signal.SIGSTOP)}:
        stopped |= new
        found = _living(stopped)
    for each in (number, signal.SIGCONT):
        for pid in stopped:
            _send(pid, each)
    return stopped


def _send(pid: int, number: int) -> bool:
    try:
        os.kill(pid, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


def _living(family: set[int]) -> set[int]:
    """Return the members of `family` that still run, and their children."""
    return {
        process.pid
        for process in processes_in_session(os.getsid(0))
        if not process.is_zombie and (process.pid in family or process.parent in family)
    }
