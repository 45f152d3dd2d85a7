"""An executor whose threads work until they are told to stop, and never hold up an exit.

Python's own executor is tied to the main thread. Once that has returned, it refuses all work, although
other threads may still serve and ``atexit`` functions are yet to run. It also keeps the process alive
for as long as a job hangs. `gossip.system.exits` has the limited wait that handlers get instead.
"""

import queue
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any
lazy from collections.abc import Callable

__all__ = ["DaemonThreads"]


class DaemonThreads(ThreadPoolExecutor):
    """Up to `limit` daemon threads, which start when they are needed.

    Nothing of the base class is used. asyncio accepts no other class as a loop's default executor.
    """

    def __init__(self, limit: int, name: str) -> None:
        super().__init__(limit, name)
        self._limit = limit
        self._name = name
        self._jobs: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._counting = threading.Lock()
        self._started = 0
        self._unfinished = 0
        self._is_open = True

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Queue a call.

        Raises:
            RuntimeError: the executor is shut down, or its first thread cannot start.
        """
        future: Future[T] = Future()
        with self._counting:
            if not self._is_open:
                raise RuntimeError("the executor is shut down")
            if self._started <= self._unfinished and self._started < self._limit:
                self._add_thread()
            self._unfinished += 1
            self._jobs.put(partial(self._run, future, partial(fn, *args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:  # noqa: FBT001, FBT002 - as in the base class
        """Let the threads end after the queued calls. This never waits."""
        del wait, cancel_futures
        with self._counting:
            self._is_open = False
            for _ in range(self._started):
                self._jobs.put(None)

    def _add_thread(self) -> None:
        name = f"{self._name}_{self._started}"
        try:
            threading.Thread(target=self._work, name=name, daemon=True).start()
        except RuntimeError:  # the system's limit of threads
            if not self._started:
                raise
        else:
            self._started += 1

    def _work(self) -> None:
        while job := self._jobs.get():
            job()
            del job  # an idle thread must not keep its last arguments alive

    def _run(self, future: Future[Any], call: Callable[[], object]) -> None:
        report = None
        if future.set_running_or_notify_cancel():
            try:
                report = partial(future.set_result, call())
            except BaseException as error:  # noqa: BLE001 - passed to the caller
                report = partial(future.set_exception, error)
        # Before the result, which may bring the next call: that one needs no further thread.
        with self._counting:
            self._unfinished -= 1
        if report is not None:
            report()
