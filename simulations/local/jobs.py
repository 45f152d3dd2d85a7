"""Run tasks in child processes, and hand out the results in order, or as they come.

Unlike the pool of `simulations.local.workers`, each task has a process of its own. So it can enter
namespaces, and can be stopped alone once its result is no longer wanted.
"""

import os
import pickle
import shutil
import signal
import time
from dataclasses import dataclass
from itertools import count, islice
from multiprocessing import get_context
from multiprocessing.connection import wait
from typing import Self
lazy from collections.abc import Callable, Iterable, Iterator, Sequence
lazy from multiprocessing.process import BaseProcess
lazy from pathlib import Path

from simulations.local.child import prepare_child

__all__ = ["Died", "Jobs"]

TICK = 10.0
"""Seconds between two calls of `on_wait` in `Jobs.first_of`."""
STOP_WITHIN = 10.0
"""Seconds that a job has to clean up after SIGTERM, before it is killed."""
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)


@dataclass(frozen=True)
class _Job[Task]:
    task: Task
    process: "BaseProcess"
    folder: Path


@dataclass(frozen=True)
class Died:
    """Stands for the result of a task whose process ended without one."""

    status: int
    """The exit status, or the negative number of the signal."""


class Jobs[Task, Result]:
    """A context manager for the main thread. No job outlives it, or this process.

    Args:
        work: gets a task and an empty folder. Its result must pickle.
        limit: the most tasks at a time. With 1, `first_of` runs them in this process.
        scratch: a private folder, which the caller removes.
        on_wait: gets the running tasks now and then, to show progress.
    """

    def __init__(
        self,
        work: Callable[[Task, Path], Result],
        limit: int,
        scratch: Path,
        on_wait: Callable[[Sequence[Task]], None],
    ) -> None:
        self._work = work
        self._limit = limit
        self._folders = (scratch / str(number) for number in count())
        self._on_wait = on_wait
        self._jobs: list[_Job[Task]] = []

    def __enter__(self) -> Self:
        self._on_sigterm = signal.getsignal(signal.SIGTERM)
        return self

    def __exit__(self, *_error: object) -> None:
        signal.signal(signal.SIGTERM, self._on_sigterm)
        self._stop(list(self._jobs))

    def first_of(self, tasks: Iterable[Task]) -> Result:
        """Return the result of the first task. The next ones start too, for later calls.

        Each result is returned once, so a task that is listed twice runs twice.

        Raises:
            RuntimeError: the task's process ended without a result.
        """
        # SIGTERM acts as Ctrl-C. Set that each time: an event loop resets it when it closes.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        wanted = list(islice(tasks, self._limit))
        if self._limit == 1:
            return self._work(wanted[0], self._new_folder())
        self._run_only(wanted)
        job = next(job for job in self._jobs if job.task == wanted[0])
        job.process.join(TICK)
        while job.process.is_alive():
            self._on_wait([other.task for other in self._jobs if other.process.is_alive()])
            job.process.join(TICK)
        result = self._take_result(job)
        if isinstance(result, Died):
            raise RuntimeError(f"a job ended with status {result.status} and no result")
        return result

    def as_they_end(
        self, tasks: Iterable[Task], tick: float
    ) -> Iterator[tuple[Task, Result | Died]]:
        """Yield each task with its result as soon as it ends, so that a long one leaves no core idle.

        `on_wait` is called at least every `tick` seconds. A task's folder is removed after its turn.
        """
        waiting = iter(tasks)
        while True:
            wanted = [job.task for job in self._jobs]
            wanted += islice(waiting, self._limit - len(wanted))
            if not wanted:
                return
            self._run_only(wanted)
            wait([job.process.sentinel for job in self._jobs], tick)
            for job in [job for job in self._jobs if not job.process.is_alive()]:
                yield job.task, self._take_result(job)
                shutil.rmtree(job.folder)
            self._on_wait(wanted)

    def _take_result(self, job: _Job[Task]) -> Result | Died:
        """Forget a job that has ended, and return its result."""
        self._jobs.remove(job)
        if job.process.exitcode:
            return Died(job.process.exitcode)
        result: Result = pickle.loads(_result_file(job.folder).read_bytes())  # noqa: S301 - our child wrote it
        _result_file(job.folder).unlink()
        return result

    def _run_only(self, tasks: Sequence[Task]) -> None:
        """Start the tasks that have no job, and stop other jobs. Finished ones may yet be wanted."""
        missing = list(tasks)
        unwanted = []
        for job in self._jobs:
            if job.task in missing:
                missing.remove(job.task)
            elif job.process.is_alive():
                unwanted.append(job)
        self._stop(unwanted)
        for task in missing:
            folder = self._new_folder()
            arguments = (task, folder, os.getpid())
            process = get_context("fork").Process(target=self._in_child, args=arguments)
            # Until the child has its own handlers, a signal would raise in its copy of our stack.
            signal.pthread_sigmask(signal.SIG_BLOCK, _STOP_SIGNALS)
            try:
                process.start()
                self._jobs.append(_Job(task, process, folder))
            finally:
                signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)

    def _new_folder(self) -> Path:
        folder = next(self._folders)
        folder.mkdir()
        return folder

    def _in_child(self, task: Task, folder: Path, parent: int) -> None:
        os.setsid()  # Ctrl-C is for the parent. A second signal would interrupt the cleanup.
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        prepare_child(parent)
        try:
            signal.pthread_sigmask(signal.SIG_UNBLOCK, _STOP_SIGNALS)
            _result_file(folder).write_bytes(pickle.dumps(self._work(task, folder)))
        except KeyboardInterrupt:
            raise SystemExit(130) from None

    def _stop(self, jobs: Sequence[_Job[Task]]) -> None:
        deadline = time.monotonic() + STOP_WITHIN
        try:
            for job in jobs:
                job.process.terminate()
            for job in jobs:
                job.process.join(max(deadline - time.monotonic(), 0))
        finally:  # also after a second Ctrl-C
            for job in jobs:
                job.process.kill()
                job.process.join()
                self._jobs.remove(job)


def _result_file(folder: Path) -> Path:
    return folder.with_suffix(".result")
