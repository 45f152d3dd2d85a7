"""Reaps orphaned processes when the agent is PID 1, as it often is in a container.

Processes left behind by a check or handler become children of PID 1 and would remain as zombies.
Programs that the agent started itself are skipped, because their own thread waits for them.
"""

import contextlib
import os
import threading
lazy import subprocess
lazy from collections.abc import Callable

__all__ = ["forget", "reap_inherited", "start_known"]

REST = 5.0
"""Seconds between polls while there are no children."""

_known: set[int] = set()
_changed = threading.Condition()


def start_known(start: Callable[[], subprocess.Popen[bytes]]) -> subprocess.Popen[bytes]:
    """Start a program whose caller waits for it, and calls `forget` afterwards."""
    with _changed:  # keeps the reaper from mistaking a short-lived child for an orphan
        process = start()
        _known.add(process.pid)
        return process


def forget(pid: int) -> None:
    """Record that a program from `start_known` has been waited for."""
    with _changed:
        _known.discard(pid)
        _changed.notify()


def reap_inherited() -> None:
    """Start the reaper thread if this process is PID 1."""
    if os.getpid() == 1:
        threading.Thread(target=_reap, name="inherited children", daemon=True).start()


def _reap() -> None:
    while True:
        try:
            ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
        except ChildProcessError:
            ended = None
        with _changed:
            if ended is None:
                _changed.wait(REST)
            elif ended.si_pid in _known:
                _changed.wait()  # its own thread is about to reap it
            else:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(ended.si_pid, os.WNOHANG)
