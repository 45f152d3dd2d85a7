"""The runs of one ``cluster`` command: one at a time with a live table, or several side by side."""

import time
from collections import Counter
from dataclasses import dataclass
from itertools import chain
from typing import Self
lazy from collections.abc import Callable, Iterator, Sequence
lazy from pathlib import Path

from simulations.cluster.results.cases import judge, summary
from simulations.cluster.results.live import live_table
from simulations.cluster.results.workload import doubts_about_losses
from simulations.cluster.watched import run_watched
from simulations.commands.run_files import files_of, move, remove
from simulations.local.jobs import Jobs
from simulations.plans.plan import PlanError
lazy from simulations.cluster.results.record import Record
lazy from simulations.plans.plan import Plan
lazy from simulations.reports.junit import Case

__all__ = ["Run", "Runs", "Task", "run_task"]

MAX_WARNINGS = 5
"""How many warnings of other runs the reported run shows."""
_TOTALS = {
    "acknowledged": "acknowledged writes",
    "reads": "successful reads",
    "stale": "stale reads",
    "duplicates": "duplicates",
    "vanished": "values known to have vanished",
}
"""The counts of a workload that are added up over seeds. A loss ends the search, so it has no sum."""


@dataclass(frozen=True)
class Task:
    """A plan without ``[chaos]``, and the seed to run it with."""

    plan: Plan
    seed: int


@dataclass
class Run:
    """A finished run, whose logs and other files are in `folder`."""

    record: Record
    cases: list[Case]
    folder: Path
    busy: str
    """The record's warning that the machine was too busy, if it has one."""

    @property
    def good(self) -> bool:
        """Whether no check failed."""
        return not any(case.failed for case in self.cases)

    def move_to(self, folder: Path) -> None:
        """Move its files to another folder."""
        move(files_of(self.record, self.folder), folder)
        self.folder = folder
        self.record.logs = {key: folder / log.name for key, log in self.record.logs.items()}

    def discard(self) -> None:
        """Delete its files."""
        remove(files_of(self.record, self.folder))


@dataclass(frozen=True)
class _Aborted:
    """A run that ended without a record. The logs in `folder` may say why."""

    error: Exception
    folder: Path


def run_task(
    run_plan: Callable[..., Record], task: Task, folder: Path, say: Callable[[str], None]
) -> Run:
    """Do and judge one run. `run_plan` is `run_processes`, and `say` prints the live table."""
    table = live_table(task.plan, say, task.seed)
    record, warning = run_watched(
        task.plan, lambda plan: run_plan(plan, table, logs=folder, seed=task.seed)
    )
    busy = "" if _has_proven_loss(record) else warning
    if busy:
        record.warnings.append(busy)
    return Run(record, judge(task.plan, record), folder, busy)


def _has_proven_loss(record: Record) -> bool:
    return record.workload is not None and record.workload.has_proven_loss


class Runs:
    """A context manager. Each method returns the run of its first task, and may start the next ones.

    Results are taken in the order of the tasks, so they do not depend on the number of jobs.
    """

    def __init__(
        self, run_plan: Callable[..., Record], jobs: int, scratch: Path, say: Callable[[str], None]
    ) -> None:
        self._run_plan = run_plan
        self._limit = jobs
        self._jobs = Jobs(self._work, jobs, scratch, self._show_running)
        self._say = say
        self._began = time.monotonic()
        self._warnings: dict[str, str] = {}
        """The first run that had each warning."""
        self._doubts: set[str] = set()
        """The warnings that a proven loss in another run settles."""
        self._totals = Counter[str]()

    def __enter__(self) -> Self:
        self._jobs.__enter__()
        return self

    def __exit__(self, *error: object) -> None:
        self._jobs.__exit__(*error)

    def run_seed(self, tasks: Iterator[Task], folder: Path, number: int, total: int) -> Run:
        """Run seed `number` of `total`, and leave its files in `folder`, also after an error."""
        task = next(tasks)
        if self._limit == 1 or total == 1:
            if total > 1:
                self._say(f"\nRun {number} of {total}")
            run = run_task(self._run_plan, task, folder, self._say)
        else:
            if number == 1:
                self._say(f"{total} seeds from {task.seed}, up to {self._limit} at a time")
            outcome = self._jobs.first_of(chain([task], tasks))
            title = f"Run {number} of {total}, seed {task.seed}."
            if isinstance(outcome, _Aborted):
                self._say(f"{title} No verdict.")
                move(outcome.folder.iterdir(), folder)
                raise outcome.error
            run = outcome
            run.move_to(folder)
            self._say(f"{title} {summary(run.cases)}")
        for warning in run.record.warnings:
            self._warnings.setdefault(warning, f"Seed {task.seed}")
        self._doubts.add(run.busy)
        if run.record.workload is not None:
            self._doubts.update(doubts_about_losses(run.record.workload))
            counts = run.record.workload.to_dict()
            self._totals.update({key: counts[key] or 0 for key in _TOTALS}, seeds=1)
        return run

    def run_quietly(self, tasks: Iterator[Task]) -> Run:
        """Do a try of shrinking. Its files stay in the scratch folder."""
        outcome = self._jobs.first_of(tasks)
        if isinstance(outcome, _Aborted):
            raise outcome.error
        if outcome.busy:
            self._warnings.setdefault(outcome.busy, "A try of shrinking")
            self._doubts.add(outcome.busy)
        return outcome

    def warnings_beside(self, reported: Run) -> list[str]:
        """Return the warnings of the other runs. The verdict rests on those runs too."""
        settled = self._doubts if _has_proven_loss(reported.record) else set()
        others = [
            f"{source}: {warning}"
            for warning, source in self._warnings.items()
            if warning not in reported.record.warnings and warning not in settled
        ]
        if len(others) > MAX_WARNINGS:
            others[MAX_WARNINGS:] = [f"The other runs had {len(others)} warnings in all."]
        return others

    def totals_beside(self, seed: int) -> str:
        """Return `Record.seed_totals` for the reported run. Tries of shrinking are not counted."""
        if (seeds := self._totals["seeds"]) <= 1:
            return ""
        counts = ", ".join(f"{label} {self._totals[key]}" for key, label in _TOTALS.items())
        return f"These counts are of one run, with seed {seed}. In all {seeds} seeds: {counts}"

    def _work(self, task: Task, folder: Path) -> Run | _Aborted:
        try:
            return run_task(self._run_plan, task, folder, lambda _line: None)
        except PlanError as error:
            return _Aborted(error, folder)
        except (OSError, RuntimeError) as error:  # not all of their subclasses can be unpickled
            return _Aborted(RuntimeError(str(error)), folder)

    def _show_running(self, tasks: Sequence[Task]) -> None:
        seeds = ", ".join(dict.fromkeys(f"seed {task.seed}" for task in tasks))
        self._say(f"... {time.monotonic() - self._began:.0f} s: {len(tasks)} running ({seeds})")
