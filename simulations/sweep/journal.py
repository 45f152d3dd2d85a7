"""Store each run as soon as it ends, so that a sweep can resume after any interruption."""

import json
from contextlib import suppress
from dataclasses import asdict
lazy from collections.abc import Iterable
lazy from pathlib import Path

from simulations.sweep.task import UNMEASURED, Outcome
lazy from simulations.sweep.task import Task

__all__ = ["Journal"]


class Journal:
    """A file with a line of JSON for each measured run, under the digest of its task.

    The lines of other plans and versions stay in the file, but are never reported.
    """

    def __init__(self, path: Path, tasks: Iterable[Task]) -> None:
        self._path = path
        self._outcomes: dict[str, Outcome] = {}
        wanted = {task.digest for task in tasks}
        with suppress(FileNotFoundError), path.open("rb") as lines:
            for line in lines:
                # A kill or a full disk can leave part of a line. That run is done again.
                with suppress(ValueError, TypeError):
                    digest, outcome = json.loads(line)
                    if digest in wanted:
                        self._outcomes[digest] = Outcome(**outcome)

    def get(self, task: Task) -> Outcome | None:
        """Return how a run ended, or None if it is still to do."""
        return self._outcomes.get(task.digest)

    def add(self, task: Task, outcome: Outcome) -> None:
        """Store a run. One without figures is only remembered, so the next sweep tries it again.

        Raises:
            OSError: the file cannot be written.
        """
        self._outcomes[task.digest] = outcome
        if outcome.status == UNMEASURED:
            return
        try:
            with self._path.open("a", encoding="ascii") as file:
                # The line break comes first, to end a part of a line.
                file.write(f"\n{json.dumps([task.digest, asdict(outcome)])}")
        except OSError as error:
            raise OSError(f"{self._path} cannot be written: {error.strerror}") from None
