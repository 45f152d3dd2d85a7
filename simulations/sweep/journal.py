"""Store each run as soon as it ends, so that a sweep can resume after any interruption."""

import json
from contextlib import suppress
from dataclasses import asdict, replace
lazy from collections.abc import Collection
lazy from pathlib import Path

from simulations.sweep.inputs import MAX_FILES, changed, stamps_of
from simulations.sweep.task import UNMEASURED, Outcome
lazy from simulations.sweep.grid import Grid
lazy from simulations.sweep.inputs import Stamps
lazy from simulations.sweep.task import Task

__all__ = ["Journal"]

_INPUTS = "inputs"
"""In place of a digest, this marks a line with the stamps of the plan's folder."""


class Journal:
    """A file with a line of JSON for each measured run, under the digest of its task.

    Before its first run, a sweep adds a line with the stamps of the plan's folder. A run with
    commands is outdated once one of those files differs, unless the run itself wrote to that file.

    The lines of other plans and versions stay in the file, but are never reported.

    Attributes:
        outdated: for each run that has to be repeated, by its digest, a file that has changed.
        is_partial: the plan's folder has too many files to watch them all.
    """

    def __init__(self, path: Path, grid: Grid) -> None:
        self.outdated: dict[str, str] = {}
        self.is_partial = False
        self._path = path
        self._folder = grid.source.plan.folder
        self._outcomes: dict[str, Outcome] = {}
        self._unwritten = ""
        with_commands = {one.digest for one in grid.combinations if one.plan().uses_folder}
        self._is_watching = bool(with_commands)
        self._read({task.digest: task.combination.digest in with_commands for task in grid.tasks()})

    def _read(self, has_commands: dict[str, bool]) -> None:
        """Read the runs whose digests are the keys of `has_commands`."""
        stamps: Stamps = {}
        differing: list[str] | None = None
        with suppress(FileNotFoundError), self._path.open("rb") as lines:
            for line in lines:
                # A kill or a full disk can leave part of a line. That run is done again.
                with suppress(ValueError, TypeError):
                    digest, content = json.loads(line)
                    if digest == _INPUTS:
                        stamps = dict(content)
                        differing = None
                    elif digest in has_commands:
                        if differing is None:
                            differing = changed(stamps, self._folder)
                        self._take(
                            digest, Outcome(**content), differing if has_commands[digest] else []
                        )

    def _take(self, digest: str, outcome: Outcome, differing: list[str]) -> None:
        """Take a stored run in place of any earlier one, unless one of its inputs is `differing`."""
        if inputs := set(differing).difference(outcome.outputs):
            self._outcomes.pop(digest, None)
            self.outdated[digest] = min(inputs)
        else:
            self._outcomes[digest] = outcome
            self.outdated.pop(digest, None)

    def note_inputs(self, ignored: Collection[Path]) -> None:
        """Take the stamps for the runs that will be added. Call it before the first of them begins."""
        if self._is_watching:
            stamps = stamps_of(self._folder, ignored)
            self.is_partial = len(stamps) == MAX_FILES
            self._unwritten = f"\n{json.dumps([_INPUTS, stamps])}"

    def get(self, task: Task) -> Outcome | None:
        """Return how a run ended, or None if it is still to do."""
        return self._outcomes.get(task.digest)

    def add(self, task: Task, outcome: Outcome) -> None:
        """Store a run, without its logs.

        A run without figures is only remembered, so the next sweep tries it again.

        Raises:
            OSError: the file cannot be written.
        """
        outcome = replace(outcome, logs={})
        self._outcomes[task.digest] = outcome
        if outcome.status == UNMEASURED:
            return
        try:
            with self._path.open("a", encoding="ascii") as file:
                # The line break comes first, to end a part of a line.
                file.write(f"{self._unwritten}\n{json.dumps([task.digest, asdict(outcome)])}")
        except OSError as error:
            raise OSError(f"{self._path} cannot be written: {error.strerror}") from None
        self._unwritten = ""
