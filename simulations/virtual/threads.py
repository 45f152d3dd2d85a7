"""Tell whether a real thread works for a virtual loop, which then must not skip ahead.

anyio and aiosqlite pass a job and a future to a thread of their own, without telling the loop.
Such a thread is *busy* while one of its local variables is a pending future of the loop. Before it
has taken the job from its queue, only the kernel knows: the thread is runnable.
"""

import asyncio
import sys
import threading
import time
from pathlib import Path

__all__ = ["Threads"]

PATIENCE = 5.0
"""Real seconds after which a thread that is busy without a break is ignored."""


class Threads:
    """The threads that start after this object is made, and anyio's workers, which outlive a loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._earlier = set(threading.enumerate())
        self._earlier_workers = [one for one in self._earlier if _is_anyio_worker(one)]
        self._busy_since: dict[threading.Thread, tuple[int, float]] = {}
        self.names: set[str] = set()
        """Of all threads that were seen."""

    def any_busy(self) -> bool:
        """Whether the loop should wait for a thread."""
        for worker in self._earlier_workers:
            if worker in self._earlier and _has_job(worker):
                self._earlier.remove(worker)
        threads = threading.enumerate()
        if self._earlier.issuperset(threads):
            return False
        return any(self._is_busy(thread) for thread in threads if thread not in self._earlier)

    def _is_busy(self, thread: threading.Thread) -> bool:
        self.names.add(thread.name)
        runnable = _is_runnable(thread)  # first, because it may take its job meanwhile
        future = self._pending_future(thread)
        if future is None and not runnable:
            self._busy_since.pop(thread, None)
            return False
        now = time.perf_counter()
        job, since = self._busy_since.get(thread, (0, now))
        if job != id(future):
            since = now
        self._busy_since[thread] = (id(future), since)
        return now - since < PATIENCE

    def _pending_future(self, thread: threading.Thread) -> object:
        frame = sys._current_frames().get(thread.ident or 0)  # noqa: SLF001 - documented
        while frame is not None:
            for value in list(frame.f_locals.values()):
                if (
                    type(value) is asyncio.Future
                    and value.get_loop() is self._loop
                    and not value.done()
                ):
                    return value
            frame = frame.f_back
        return None


def _is_anyio_worker(thread: threading.Thread) -> bool:
    return type(thread).__module__.startswith("anyio.")


def _has_job(worker: threading.Thread) -> bool:
    """Whether it has a job from any loop. So jobs of another loop slow virtual time down too."""
    return bool(getattr(getattr(worker, "queue", None), "unfinished_tasks", 0))


def _is_runnable(thread: threading.Thread) -> bool:
    """Ask Linux. The read releases the interpreter's lock, which wakes a thread that needs it."""
    try:
        status = Path(f"/proc/self/task/{thread.native_id}/stat").read_bytes()
    except OSError:
        return False
    return status.rpartition(b") ")[2].startswith((b"R", b"D"))
