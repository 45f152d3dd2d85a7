"""Work for many processes: tasks with what came of them as they end, and an end at once when nobody listens."""

from __future__ import annotations

import signal
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from multiprocessing import active_children, get_context
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

__all__ = ["in_processes"]

SIGNALS = (signal.SIGINT, signal.SIGTERM)
TICK = 1.0
"""Seconds between two signs that work goes on."""
PATIENCE = 5.0
"""Seconds for a worker that was told to end."""
Task = TypeVar("Task")
Result = TypeVar("Result")


def in_processes(
    work: Callable[[Task], Result],
    tasks: Sequence[Task],
    jobs: int,
    *,
    tick: Callable[[], object] = lambda: None,
    fresh: bool = False,
) -> Iterator[tuple[Task, Result]]:
    """Do something with each of some tasks; gives each task and its result, in the order they end.

    Ctrl-C and SIGTERM end the workers where they are, and are a KeyboardInterrupt here. Whoever stops
    listening waits for the tasks that have begun, and for no others. Has to run in the main thread.

    Args:
        work: a function of a module, or a `functools.partial` of one; what it raises is raised here.
        tasks: what it is called with.
        jobs: how many at a time; one does everything in this process.
        tick: called every second and at every result, to show that it goes on.
        fresh: each task has a process of its own that did nothing before, whatever `jobs` is.
    """
    if jobs == 1 and not fresh:
        for task in tasks:
            yield task, work(task)
        return
    executor = ProcessPoolExecutor(
        max(1, min(jobs, len(tasks))),
        mp_context=get_context("spawn") if fresh else None,
        max_tasks_per_child=1 if fresh else None,
        initializer=_end_at_signals,
    )
    ended: list[int] = []

    def end_workers(number: int, _frame: object) -> None:
        """By default a signal to this process alone would leave the workers at their tasks, for minutes.

        It may come while a result is used, far from `in_processes`, so they are ended here.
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
        waiting = set(futures)
        while waiting:
            done, waiting = wait(waiting, TICK, FIRST_COMPLETED)
            tick()
            for future in done:
                yield futures[future], future.result()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        # One that was ended in the middle of a result leaves the executor waiting for the rest of it.
        executor.shutdown(wait=not ended, cancel_futures=True)


def _end_at_signals() -> None:
    """A terminal tells the workers of Ctrl-C too. Python's own handler would only end the task at hand."""
    for number in SIGNALS:
        signal.signal(number, signal.SIG_DFL)
