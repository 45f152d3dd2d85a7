"""Runs a function at the normal exit of a child of `multiprocessing`, which skips `atexit`."""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

__all__ = ["at_child_exit"]


class _LastThread(threading.Thread):
    """Runs its target when all other threads that keep the process alive have ended."""

    def run(self) -> None:
        while others := [
            thread
            for thread in threading.enumerate()
            if not thread.daemon and not isinstance(thread, _LastThread) and thread.is_alive()
        ]:
            others[0].join()
        super().run()


def at_child_exit(function: Callable[[], None]) -> None:
    """Call `function` when this child's target and its threads have ended. Elsewhere, do nothing."""
    if "multiprocessing" not in sys.modules:
        return
    from multiprocessing import parent_process, util  # noqa: PLC0415 - only if it is in use

    def start() -> None:
        with suppress(RuntimeError):  # a Python that is already exiting runs `atexit` by itself
            _LastThread(target=function, name="gossip-exit", daemon=False).start()

    if parent_process() is not None:
        util.Finalize(None, start, exitpriority=0)
