"""The files of a sweep. At any moment, those that exist are about the command in `RECORD`."""

import json
from contextlib import suppress
from time import monotonic
from typing import Any, Self
lazy from pathlib import Path

from gossip import __version__
from gossip.system.extras import install_hint
from gossip.system.paths import is_folder
from simulations.plans.file import moved_text
from simulations.reports import plots
from simulations.reports.estimate_plot import FORMATS, images_of
from simulations.reports.page import html
from simulations.sweep.build import build
from simulations.sweep.charts import Arrangement
from simulations.sweep.folder import Folder
from simulations.sweep.journal import Journal
from simulations.sweep.logs import KEPT_RUNS, LOGS, folder_of
from simulations.sweep.reading import Reading
from simulations.sweep.results import API_DELAY, SHARE, Results
from simulations.sweep.tables import runs_table, summary_table
from simulations.sweep.task import FAILED
from simulations.sweep.words import report_lines
lazy from simulations.sweep.grid import Grid
lazy from simulations.sweep.task import Outcome, Task

__all__ = ["REPORT", "RUNS", "SUMMARY", "Files"]

RUNS, SUMMARY, REPORT, RECORD = "runs.csv", "summary.csv", "report.html", "sweep.json"
REFRESH_INTERVAL = 5.0
"""Seconds between two versions of `RUNS` while the sweep goes on."""


class Files:
    """A context manager that takes the folder, and replaces the results of an earlier sweep.

    Attributes:
        journal: exists from the entry on.
        no_plots: why there are none, or an empty string.

    Raises:
        PlanError: on entry, if the folder cannot be used. Nothing in it was changed.
    """

    def __init__(self, path: Path, grid: Grid, command: str, *, with_plots: bool) -> None:
        self._grid = grid
        self._command = command
        self._arrangement = Arrangement(grid)
        self._has_plots = with_plots and plots.available() and not self._arrangement.obstacle
        self.no_plots = self._arrangement.obstacle if with_plots else ""
        if with_plots and not plots.available():
            self.no_plots = f"matplotlib is not installed; {install_hint('sim')}"
        source = grid.source.path
        self._copy = "sweep-plan.json" if source.suffix.lower() == ".json" else "sweep-plan.toml"
        self._path = path
        # Hides errors: `Folder` then refuses the folder, or the file that is in the way.
        self._is_copy_read = (path / self._copy).exists() and source.samefile(path / self._copy)
        names = [RUNS, SUMMARY, REPORT, RECORD]
        if not self._is_copy_read:
            names.append(self._copy)
        if self._has_plots:
            figures = [SHARE, *grid.figures.values()]
            names += [f"{one.file}.{kind}" for one in figures for kind in FORMATS]
        self._folder = Folder(path, names)
        self._refresh_at = 0.0
        self._logs: dict[str, str] = {}
        """The folder of each run whose logs are kept, by the run's digest."""

    def __enter__(self) -> Self:
        self._folder.__enter__()
        try:
            self.journal = Journal(self._folder.state / "runs.jsonl", self._grid)
            self._begin()
        except BaseException:
            self._folder.__exit__()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self._folder.__exit__()

    def _begin(self) -> None:
        source = self._grid.source
        for task in self._grid.tasks():
            outcome = self.journal.get(task)
            if outcome and outcome.status == FAILED and is_folder(self._path / folder_of(task)):
                self._logs[task.digest] = folder_of(task)
        self._folder.clear(source.path, self._logs.values())
        # If this is also the plan's folder, our other files are no inputs because they are gone now.
        self.journal.note_inputs(ignored=[self._path, self._path / LOGS, source.path])
        if not self._is_copy_read:
            # A plan may have secrets, so its copy is no more readable than it.
            mode = source.path.stat().st_mode & 0o066 | 0o600
            content = source.content
            if source.plan.agent_config:
                content = moved_text(source.plan, source.table, self._path / self._copy).encode()
            self._folder.write(self._copy, content, mode)
        self._folder.write(RECORD, f"{json.dumps(self.record(), indent=2)}\n".encode())
        self._folder.write(RUNS, runs_table(self.results()).csv())

    def record(self) -> dict[str, Any]:
        """Return what was asked for, and of which code."""
        return {
            "command": self._command,
            "version": __version__,
            "build": build(),
            "plan": self._copy,
            "on": list(self._grid.drivers),
            "vary": dict(self._grid.vary),
            "seed": self._grid.seeds[0],
            "seeds": len(self._grid.seeds),
        }

    def results(self) -> Results:
        """Return the runs so far."""
        return Results(self._grid, self.journal.get, self._logs)

    def add(self, task: Task, outcome: Outcome) -> None:
        """Store a run, and now and then let `RUNS` show it. Raises OSError if it cannot be stored."""
        self.journal.add(task, outcome)
        if outcome.logs and len(self._logs) < KEPT_RUNS:
            for name, text in outcome.logs.items():
                self._folder.write(f"{folder_of(task)}/{name}", text.encode())
            self._logs[task.digest] = folder_of(task)
        if monotonic() >= self._refresh_at:
            with suppress(OSError):  # no reason to stop, and `write_tables` reports it
                self._folder.write(RUNS, runs_table(self.results()).csv())
            self._refresh_at = monotonic() + REFRESH_INTERVAL

    def write_tables(self, results: Results) -> None:
        """Write both CSV files. Raises OSError."""
        self._folder.write(RUNS, runs_table(results).csv())
        self._folder.write(SUMMARY, summary_table(results).csv())

    def write_report(self, results: Results) -> list[str]:
        """Write the plots and the report, and return the names of the plots. Raises OSError."""
        images: dict[str, bytes] = {}
        for figure in [SHARE, *results.shown_figures()] if self._has_plots else ():
            if figure.name != API_DELAY and results.has(figure):
                images |= self._draw(Reading(figure, results), results)
        for name, content in images.items():
            self._folder.write(name, content)
        names = [RUNS, SUMMARY, self._copy, RECORD, *images]
        lines = list(report_lines(results, self._command, names, self.no_plots))
        self._folder.write(REPORT, html(lines, images).encode())
        return list(images)

    def _draw(self, reading: Reading, results: Results) -> dict[str, bytes]:
        name = reading.figure.name
        try:
            images = images_of(self._arrangement.plot(reading, results))
        except Exception as error:  # noqa: BLE001 - a broken extra must not cost the report
            self.no_plots = f"{name} could not be drawn: {error!r}"
            return {}
        return {f"{reading.figure.file}.{kind}": content for kind, content in images.items()}
