"""Run tasks in worker processes that stop promptly when interrupted."""

import signal
import sys
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import suppress
from multiprocessing import active_children, get_context
from queue import Empty, SimpleQueue
from typing import Any
lazy from collections.abc import Callable, Collection, Iterator, Sequence

__all__ = ["in_processes"]

SIGNALS = (signal.SIGINT, signal.SIGTERM)
START_METHOD = "fork" if sys.platform == "linux" else "spawn"
"""Python's default on Linux adds a server process, which would outlast an interrupted command."""
TICK = 1.0
"""Seconds between progress callbacks."""
PATIENCE = 5.0
"""Seconds to wait for a terminated worker to exit."""


def in_processes[Task, Result](
    work: Callable[[Task], Result],
    tasks: Sequence[Task],
    jobs: int,
    *,
    tick: Callable[[], object] = lambda: None,
    fresh: bool = False,
) -> Iterator[tuple[Task, Result]]:
    """Run `work` on each task and yield (task, result) pairs in order of completion.

    Call this from the main thread. Ctrl-C and SIGTERM terminate the workers and raise
    KeyboardInterrupt. Closing the iterator waits for running tasks and cancels the rest.

    Args:
        work: a picklable function. Its exceptions are re-raised here.
        tasks: one argument per call.
        jobs: the number of workers. With 1, tasks run in this process.
        tick: a progress callback, called every second and when results arrive.
        fresh: run each task in a new process, even if `jobs` is 1.
    """
    if jobs == 1 and not fresh:
        for task in tasks:
            yield task, work(task)
        return
    executor = ProcessPoolExecutor(
        max(1, min(jobs, len(tasks))),
        mp_context=get_context("spawn" if fresh else START_METHOD),
        max_tasks_per_child=1 if fresh else None,
        initializer=_end_at_signals,
    )
    ended: list[int] = []

    def end_workers(number: int, _frame: object) -> None:
        """Terminate the workers, which could otherwise keep running for minutes.

        The handler must do this itself: the signal may arrive while the generator is suspended.
        """
        ended.append(number)
        workers = active_children()
        for worker in workers:
            worker.terminate()
        for worker in workers:
            worker.join(PATIENCE)
        raise KeyboardInterrupt

    before: dict[signal.Signals, Any] = {}
    try:
        futures = {executor.submit(work, task): task for task in tasks}
        before |= {number: signal.signal(number, end_workers) for number in SIGNALS}
        for future in _as_completed(futures, tick):
            yield futures[future], future.result()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        # If a worker was killed while sending a result, the executor would wait forever.
        executor.shutdown(wait=not ended, cancel_futures=True)


def _as_completed[Result](
    futures: Collection[Future[Result]], tick: Callable[[], object]
) -> Iterator[Future[Result]]:
    """The standard function locks all futures. An interrupt can leave them so, and the exit hangs."""
    done: SimpleQueue[Future[Result]] = SimpleQueue()
    for future in futures:
        future.add_done_callback(done.put)
    for _ in futures:
        ended = None
        while ended is None:
            with suppress(Empty):
                ended = done.get(timeout=TICK)
            tick()
        yield ended


def _end_at_signals() -> None:
    """Make a worker exit on Ctrl-C. Python's handler would abort only the current task."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_DFL)
