"""Runs the application's handlers, for queries, calls and events alike.

Two rules hold for every run:

* Whatever the handler raises reaches the caller as an `Exception`. asyncio would stop its loop at a
  `SystemExit`, and a future that is given a `StopIteration` never ends. Ctrl-C and the exit of a
  signal handler are not the handler's, so they pass.
* A run never waits for something that its own callers hold.

For the second rule, take two members whose handler `put` calls `copy` at the other. With one pool of
threads, the runs of `put` could take all threads of both members, and wait for ever for a `copy` that
gets none. So a call has a *depth*: 0 for the application's calls, 1 for those that their handlers
make, and so on. Its *thread depth* counts only the callers that hold a thread. Each thread depth has
its own threads here. In `gossip.calls.asking`, each combination of the two depths has its own slots.

A coroutine holds no thread, except in a `SyncCluster`'s `asyncio.to_thread`. A nested call gets
`BusyError` at once if three of its callers hold a thread and its thread depth has none free. So does
one with three callers of any kind, if 64 such calls to that member are open.

If the system refuses an event handler its thread, the run counts as not started, and is tried again.
"""

import asyncio
import inspect
import threading
import time
from collections import defaultdict
from collections.abc import Awaitable
from contextvars import ContextVar
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Any, NamedTuple
lazy from collections.abc import Callable
lazy from concurrent.futures import Future
lazy from types import CodeType

from gossip.system.exits import Hold, is_last_wait
from gossip.system.signals import is_exit_by_signal, pass_exit_to_program
from gossip.system.threads import DaemonThreads
lazy from gossip.system.exits import ExitWait

__all__ = [
    "CURRENT_RUN",
    "MAX_DEPTH",
    "Caller",
    "ExitError",
    "HandlerThreads",
    "NoThreadError",
    "Run",
    "call_depths",
    "is_cancelled",
]


MAX_DEPTH = 3
"""Deeper calls count as this deep. They share their threads and slots, so they never wait for one."""


class ExitError(Exception):
    """A handler raised something that is no `Exception`, such as `SystemExit`. That is the cause."""


class NoThreadError(Exception):
    """A plain handler did not run, because it got no thread in time."""


@dataclass(slots=True, eq=False)
class Run:
    """One run of a handler, which must not begin after `deadline`.

    Attributes:
        kind: "event", "query" or "call".
        name: that of the event or query.
        holds: its work in threads: the plain function, or a coroutine's `asyncio.to_thread` in a
            `SyncCluster`. That can outlast the run's timeout.
        thread: the identifier of the thread that runs a plain handler.
        waits_for_close: that thread is in `SyncCluster.close`, so it cannot end before the cluster.
    """

    kind: str
    name: str
    depth: int = 0
    thread_depth: int = 0
    deadline: float = inf
    has_begun: bool = False
    has_ended: bool = False
    thread: int | None = None
    waits_for_close: bool = False
    holds: set[Hold] = field(default_factory=set)


CURRENT_RUN: ContextVar[Run | None] = ContextVar("gossip_run", default=None)
"""The run that the current task or thread works for. A `SyncCluster` passes it on to its loop."""


def call_depths() -> tuple[int, int]:
    """Return the depth and the thread depth of a call that is made now."""
    run = CURRENT_RUN.get()
    if run is None or (run.has_ended and not run.holds):
        return 0, 0  # a task that outlives its handler holds nothing
    thread_depth = run.thread_depth + 1 if run.holds else run.thread_depth
    return min(run.depth + 1, MAX_DEPTH), min(thread_depth, MAX_DEPTH)


def is_cancelled(error: BaseException) -> bool:
    """Whether the current task was cancelled. A handler may also raise that error by itself."""
    task = asyncio.current_task()
    return isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling() > 0


class HandlerThreads(DaemonThreads):
    """Threads for which the exit of the process waits while they work for a handler."""

    def __init__(self, limit: int, name: str, exit_wait: ExitWait) -> None:
        super().__init__(limit, name)
        self._exit_wait = exit_wait

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Queue a call on behalf of `CURRENT_RUN`."""
        run = CURRENT_RUN.get()
        if run is None:
            return super().submit(fn, *args, **kwargs)
        hold = Hold(self._exit_wait, run.kind, run.name)

        def release(_: object = None) -> None:
            run.holds.discard(hold)
            hold.release()

        run.holds.add(hold)
        hold.take()
        try:
            future = super().submit(fn, *args, **kwargs)
        except BaseException:
            release()
            raise
        future.add_done_callback(release)
        return future


class _Outcome(NamedTuple):
    result: object = None
    error: Exception | None = None


class Caller:
    """Calls handlers: a coroutine function on the loop, and a plain one in a thread.

    Args:
        threads: how many plain handlers of one thread depth may run at a time.
        name: names the threads.
        exit_wait: how the exit of the process waits for them.
        clock: the time of the deadlines.
    """

    def __init__(
        self,
        threads: int,
        name: str,
        exit_wait: ExitWait,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._clock = clock
        self._threads = HandlerThreads(threads * (MAX_DEPTH + 1), name, exit_wait)
        self._free = defaultdict[int, asyncio.Semaphore](lambda: asyncio.Semaphore(threads))
        self._in_threads: dict[asyncio.Future[_Outcome], Run] = {}

    async def call(self, handler: Callable[[Any], object], argument: object, run: Run) -> Any:
        """Return a handler's result. Each run needs a task of its own.

        Raises:
            NoThreadError: the handler did not run.
            TypeError: it contains ``yield``, so its body did not run.
            Exception: the handler raised it.
            asyncio.CancelledError: the task was cancelled, or a coroutine raised this by itself.
        """
        CURRENT_RUN.set(run)
        try:
            if inspect.iscoroutinefunction(handler):
                run.has_begun = True
                result = await handler(argument)
            else:
                result = await self._call_plain(handler, argument, run)
                if isinstance(result, Awaitable):  # a plain function can return one too
                    result = await result
        except Exception, asyncio.CancelledError:
            raise
        except BaseException as error:
            if isinstance(error, GeneratorExit) and not _is_from_below(error):
                raise  # this coroutine is being closed
            is_main = threading.current_thread() is threading.main_thread()
            if is_main and (isinstance(error, KeyboardInterrupt) or is_exit_by_signal(error)):
                raise  # it is meant for the program, whatever runs at that moment
            if isinstance(error, SystemExit) and is_main:
                raise ExitError(
                    "the handler raised SystemExit, which fails only this run; to end the program,"
                    f" call asyncio.get_running_loop().call_soon(sys.exit, {error.code!r}) instead"
                ) from error
            pass_exit_to_program(error)
            raise _as_exception(error) from error
        finally:
            run.has_ended = True
        if _is_unstarted_body(result, handler):
            await asyncio.sleep(0)  # a decorator may have given the generator to a task
            if _is_unstarted_body(result, handler):
                raise TypeError("the handler contains yield, so its body did not run")
        return result

    def is_in_thread(self) -> bool:
        """Whether a plain handler is running, which no cancellation can stop."""
        return bool(self._in_threads)

    def close(self) -> None:
        """Leave the threads that still run to end by themselves. The exit waits for them."""
        for job in self._in_threads:
            job.cancel()
        self._threads.shutdown()

    async def _call_plain(
        self, handler: Callable[[Any], object], argument: object, run: Run
    ) -> object:
        free = self._free[run.thread_depth]
        if run.thread_depth == MAX_DEPTH and free.locked():
            raise NoThreadError("all threads are busy")
        await free.acquire()  # the executor's queue would keep the payloads of cancelled runs
        try:
            job = self._submit(handler, argument, run)
        except NoThreadError:
            free.release()
            raise
        await asyncio.wait([job])  # a cancellation does not free the thread
        result, error = job.result()
        if error is not None:
            raise error
        return result

    def _submit(
        self, handler: Callable[[Any], object], argument: object, run: Run
    ) -> asyncio.Future[_Outcome]:
        if self._clock() > run.deadline:  # after a stall, a free thread can overtake the timeout
            raise NoThreadError("no thread was free in time")
        if is_last_wait() and not run.depth:  # a handler that the exit waits for may need others
            raise NoThreadError("the process is exiting")
        loop = asyncio.get_running_loop()
        try:
            job = loop.run_in_executor(self._threads, _in_thread, handler, argument, run)
        except RuntimeError as error:
            raise NoThreadError(str(error)) from error
        run.has_begun = True
        self._in_threads[job] = run
        job.add_done_callback(self._thread_ended)
        return job

    def _thread_ended(self, job: asyncio.Future[_Outcome]) -> None:
        self._free[self._in_threads.pop(job).thread_depth].release()


def _in_thread(handler: Callable[[Any], object], argument: object, run: Run) -> _Outcome:
    CURRENT_RUN.set(run)
    run.thread = threading.get_ident()
    try:
        return _Outcome(handler(argument))
    except BaseException as error:  # noqa: BLE001 - passed to the caller
        return _Outcome(error=_as_exception(error))


def _is_unstarted_body(result: object, handler: Callable[[Any], object]) -> bool:
    """Whether a handler's result is a generator that holds the handler's own code, yet to be run.

    The function alone does not tell, because a decorator may run the generator. Nor does the
    result alone, because a handler that has done its work may return some other generator.
    So ``lambda event: generator(event)`` goes unnoticed.
    """
    if inspect.isgenerator(result):
        is_unstarted = inspect.getgeneratorstate(result) == inspect.GEN_CREATED
        return is_unstarted and _has_code(handler, result.gi_code)
    if inspect.isasyncgen(result):
        is_unstarted = inspect.getasyncgenstate(result) == inspect.AGEN_CREATED
        return is_unstarted and _has_code(handler, result.ag_code)
    return False


def _has_code(function: Callable[..., object], code: CodeType) -> bool:
    """Whether this is the code of a callable, or of a function that it wraps."""
    if isinstance(function, partial):
        return _has_code(function.func, code)

    def matches(layer: object) -> bool:
        return getattr(layer, "__code__", None) is code

    outermost = function, type(function).__call__
    return any(matches(inspect.unwrap(one, stop=matches)) for one in outermost)


def _is_from_below(error: BaseException) -> bool:
    """Whether an error was raised in a function that the catching one has called."""
    return error.__traceback__ is not None and error.__traceback__.tb_next is not None


def _as_exception(error: BaseException) -> Exception:
    """Return an exception that coroutines and futures pass on like any other."""
    if isinstance(error, Exception) and not isinstance(error, StopIteration):
        return error
    kind = RuntimeError if isinstance(error, StopIteration) else ExitError  # as a coroutine does
    text = f"the handler raised {type(error).__name__}"
    if isinstance(error, SystemExit):
        text += (
            ", which fails only this run; to end the program, set an event"
            " that the main thread waits for, and call sys.exit there"
        )
    wrapped = kind(text)
    wrapped.__cause__ = error
    return wrapped
