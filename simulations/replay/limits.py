"""Bounds a replay's time and memory. A forged checkpoint can make the core loop forever."""

import resource
import signal
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
lazy from collections.abc import Callable, Iterator

__all__ = ["limited"]

STEP_TIMEOUT = 20.0
"""Seconds of CPU for loading the file, and for each step."""
MAX_MEMORY = 2 << 30
"""Bytes by which the process may grow, on Linux."""


@contextmanager
def limited() -> Iterator[Callable[[], object]]:
    """Raise `TimeoutError` or `MemoryError` at a limit. Call the result after each step."""

    def expired(*_: object) -> None:
        raise TimeoutError(f"one step took more than {STEP_TIMEOUT:g} s")

    with ExitStack() as undo:
        with suppress(OSError, ValueError):  # not Linux, or the hard limit is lower
            used = int(Path("/proc/self/statm").read_bytes().split()[0]) * resource.getpagesize()
            soft, hard = resource.getrlimit(resource.RLIMIT_AS)
            if not 0 <= soft < used + MAX_MEMORY:
                resource.setrlimit(resource.RLIMIT_AS, (used + MAX_MEMORY, hard))
                undo.callback(resource.setrlimit, resource.RLIMIT_AS, (soft, hard))
        undo.callback(signal.signal, signal.SIGVTALRM, signal.signal(signal.SIGVTALRM, expired))
        undo.callback(signal.setitimer, signal.ITIMER_VIRTUAL, 0)
        progress = partial(signal.setitimer, signal.ITIMER_VIRTUAL, STEP_TIMEOUT)
        progress()
        yield progress
