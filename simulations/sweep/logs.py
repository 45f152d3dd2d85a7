"""The logs of a failed run on real agents. They travel as text, so a worker can send them too."""

import os
lazy from pathlib import Path

from gossip.system.paths import is_file
lazy from simulations.sweep.task import Task

__all__ = ["KEPT_RUNS", "LOGS", "folder_of", "read_logs"]

LOGS = "failed-runs"
"""The folder, within the sweep's, that has a folder for each run whose logs are kept."""
KEPT_RUNS = 5
MAX_BYTES = 32 << 20
"""Of all logs of one run."""


def folder_of(task: Task) -> str:
    """Return the folder for a run's logs, relative to the sweep's."""
    return f"{LOGS}/{task.combination.digest[:8]}-seed-{task.seed}"


def read_logs(folder: Path) -> dict[str, str]:
    """Return the text of each file by its name. If they are too large, long files lose their start."""
    sizes = {file: file.stat().st_size for file in folder.iterdir() if is_file(file)}
    logs = {}
    room = MAX_BYTES
    for number, file in enumerate(sorted(sizes, key=sizes.__getitem__)):
        kept = min(sizes[file], room // (len(sizes) - number))
        room -= kept
        with file.open("rb") as stream:
            stream.seek(-kept, os.SEEK_END)
            text = stream.read(kept).decode(errors="replace")
        logs[file.name] = text if kept == sizes[file] else f"(the start is left out)\n{text}"
    return logs
