"""Lets threads run work on a `SyncCluster`'s event loop, and wait for it.

A signal handler may make a call while its thread is in the middle of another. So the loop's thread
must never wait for a lock that a caller can hold. That rules out `concurrent.futures.Future`,
`threading.Event` and `threading.Condition`. Here each caller waits for a lock of its own, which
the loop's thread only releases.
"""

import threading
from typing import Any
lazy import asyncio
lazy from collections.abc import Callable, Coroutine

from gossip.errors import GossipError
from gossip.system.tasks import start_task

__all__ = ["LoopCalls", "Wait", "call_soon"]


def call_soon(loop: asyncio.AbstractEventLoop, callback: Callable[..., object], *args: Any) -> None:
    """Schedule a callback from any thread. A closed loop drops it."""
    try:
        loop.call_soon_threadsafe(callback, *args)
    except RuntimeError:  # a RecursionError is one too
        if not loop.is_closed():
            raise


class Wait:
    """One thread's wait for the loop's thread, which alone calls `end`."""

    def __init__(self) -> None:
        self.has_ended = False
        self._error: BaseException | None = None
        self._unfinished = threading.Lock()  # gevent's queues do not work between real threads
        self._unfinished.acquire()

    def end(self, error: BaseException | None = None) -> None:
        """Let `wait` return, or raise `error`. Only the first call counts."""
        if not self.has_ended:
            self.has_ended = True
            self._error = error
            self._unfinished.release()

    def wait(self) -> None:
        """Block until `end`. Call it only once."""
        self._unfinished.acquire()
        if self._error is not None:
            raise self._error


class _Call(Wait):
    """The wait for one task.

    It drops the task on the loop's thread. Freeing a task runs a weak reference's callback, which
    would swallow the `SystemExit` of a signal handler on the caller's thread.
    """

    result: Any = None
    _task: asyncio.Task[Any] | None = None

    def begin(self, work: Coroutine[Any, Any, Any]) -> None:
        self._task = start_task(work)
        self._task.add_done_callback(self._finish)

    def _finish(self, task: asyncio.Task[Any]) -> None:
        self._task = None
        if task.cancelled():
            self.abort()
        elif (error := task.exception()) is not None:
            self.end(error)
        else:
            self.result = task.result()
            self.end()

    def cancel(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def abort(self) -> None:
        self.end(GossipError("the cluster is closed"))


class LoopCalls:
    """The calls to one loop. Its thread calls `refuse` before it closes the loop, and `end` after."""

    def __init__(self) -> None:
        self._calls: set[_Call] = set()
        self._is_refusing = False

    def run(
        self, loop: asyncio.AbstractEventLoop, work: Callable[[], Coroutine[Any, Any, Any]]
    ) -> Any:
        """Run `work` in a task, and return its result. An interrupted wait cancels the task.

        Raises:
            GossipError: the loop ended first.
        """
        call = _Call()
        try:
            self._calls.add(call)  # first, so that either `end` finds it or it is refused here
            if self._is_refusing:
                raise GossipError("the cluster is closed")
            call_soon(loop, self._begin, call, work)
            call.wait()
        except BaseException:
            if not call.has_ended:  # Ctrl-C, or the exit of a signal handler
                call_soon(loop, call.cancel)
            raise
        finally:
            self._calls.discard(call)
        return call.result

    def _begin(self, call: _Call, work: Callable[[], Coroutine[Any, Any, Any]]) -> None:
        if not self._is_refusing:
            call.begin(work())

    def refuse(self) -> None:
        """Begin no further task, because a closing loop would not finish it."""
        self._is_refusing = True

    def end(self) -> None:
        """End the calls that came too late for the loop."""
        for call in self._calls.copy():
            call.abort()
