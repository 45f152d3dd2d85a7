"""The children that process 1 of a container inherits: without an end put to them, each stays as a zombie.

A check or a handler may leave processes behind. They become children of process 1, which in a container is
often the agent itself. Its own programs are waited for by whoever started them, so they are left alone here.
"""

from __future__ import annotations

import contextlib
import os
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import subprocess
    from collections.abc import Callable

__all__ = ["forget", "reap_inherited", "start_known"]

REST = 5.0
"""Seconds between two looks while there are no children at all."""

_known: set[int] = set()
_changed = threading.Condition()


def start_known(start: Callable[[], subprocess.Popen[bytes]]) -> subprocess.Popen[bytes]:
    """Start a program whose caller waits for it, and calls `forget` afterwards."""
    with _changed:  # one that ends at once is not taken for an inherited one
        process = start()
        _known.add(process.pid)
        return process


def forget(pid: int) -> None:
    """A program that was started here has been waited for."""
    with _changed:
        _known.discard(pid)
        _changed.notify()


def reap_inherited() -> None:
    """Begin to wait for inherited children in a thread, if this process is the one that gets them."""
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
                _changed.wait()  # whoever started it is about to take it
            else:
                with contextlib.suppress(ChildProcessError):
                    os.waitpid(ended.si_pid, os.WNOHANG)
