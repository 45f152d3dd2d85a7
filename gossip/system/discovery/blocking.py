"""Runs a source's blocking work, including its slow imports, off the event loop."""

import asyncio
import threading
lazy from collections.abc import Callable

from gossip.system.machine import SimulatesMachines
from gossip.system.threads import DaemonThreads

__all__ = ["POLL_INTERVAL", "in_own_thread"]


POLL_INTERVAL = 0.05
"""Seconds between a thread's checks whether to stop."""
STOP_WAIT = 1.0
"""Seconds that a cancellation waits for the thread, so that no command outlives the process."""


async def in_own_thread[T](work: Callable[[threading.Event], T]) -> T:
    """Call `work` with an event that is set on cancellation.

    The loop's executor is not used, because a source that hangs must not delay other work.

    Raises:
        OSError: no thread can start, or the loop is a simulation, which must not find real machines.
    """
    if isinstance(asyncio.get_running_loop(), SimulatesMachines):
        raise OSError("a simulated network has no discovery")
    stop = threading.Event()
    threads = DaemonThreads(1, "discovery")
    try:
        result = asyncio.wrap_future(threads.submit(work, stop))
    except RuntimeError as error:
        raise OSError(str(error)) from None
    threads.shutdown()
    try:
        await asyncio.wait([result])
    except asyncio.CancelledError:
        stop.set()
        await asyncio.wait([result], timeout=STOP_WAIT)
        raise
    else:
        return result.result()
    finally:
        if not result.cancel():
            result.exception()  # or asyncio logs an error that nobody waited for
