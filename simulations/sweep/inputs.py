"""Notice that the user's programs have changed since a run.

We cannot know which files a command reads, so every file in the plan's folder counts as an input.
The exception is a file that changed during the run, such as a log: that is an output.

For example, a folder has ``app.py`` and ``app.log``, and a run appends to the log. Its row depends
on the size and time of ``app.py`` alone. Neither a longer log nor a new ``notes.txt`` outdates it.
"""

import os
import stat
from collections import deque
from contextlib import suppress
from itertools import islice
from pathlib import Path
lazy from collections.abc import Collection, Iterator

from gossip.system.paths import is_folder
from simulations.reports.document import has_run_report
from simulations.sweep.folder import STATE

__all__ = ["MAX_FILES", "Stamps", "changed", "stamps_of"]

type Stamps = dict[str, list[int] | None]
"""The size and modification time of each file, by its path in the folder. None if it cannot be read."""

MAX_FILES = 20_000
"""A plan may lie in a home folder. Files near the top come first, as programs are likely there."""


def stamps_of(folder: Path, ignored: Collection[Path] = ()) -> Stamps:
    """Return the stamps of the files in and below `folder`, except for the `ignored` paths.

    Also left out are hidden folders, Python's bytecode, the reports of other runs and sweeps, and a file into
    which our own output is redirected.
    """
    skipped = {os.path.realpath(path) for path in ignored}
    top = folder.resolve()
    start = len(str(top).rstrip("/")) + 1
    return {file[start:]: _stamp(file) for file in islice(_files(top, skipped), MAX_FILES)}


def changed(stamps: Stamps, folder: Path) -> list[str]:
    """Return the files that differ from their stamps, or are gone."""
    return [name for name, stamp in stamps.items() if _stamp(f"{folder}/{name}") != stamp]


def _files(top: Path, skipped: Collection[str]) -> Iterator[str]:
    outputs = _own_outputs()
    folders = deque([str(top)])
    while folders:
        for entry in _entries(folders.popleft()):
            if entry.path in skipped:
                continue
            with suppress(OSError):  # what we cannot read, the plan's commands cannot read either
                if stat.S_ISDIR(entry.stat(follow_symlinks=False).st_mode):
                    if _may_have_inputs(Path(entry.path)):
                        folders.append(entry.path)
                elif _is_input(entry.stat(), outputs):
                    yield entry.path


def _is_input(file: os.stat_result, outputs: Collection[os.stat_result]) -> bool:
    is_output = any(os.path.samestat(file, output) for output in outputs)
    return stat.S_ISREG(file.st_mode) and not is_output


def _entries(folder: str) -> list[os.DirEntry[str]]:
    try:
        return sorted(os.scandir(folder), key=lambda entry: entry.name)
    except OSError:
        return []


def _may_have_inputs(folder: Path) -> bool:
    is_hidden = folder.name.startswith(".") or folder.name == "__pycache__"
    return not (is_hidden or has_run_report(folder) or is_folder(folder / STATE))


def _own_outputs() -> list[os.stat_result]:
    outputs = []
    for descriptor in (1, 2):
        with suppress(OSError):  # it is closed
            outputs.append(os.fstat(descriptor))
    return outputs


def _stamp(file: str) -> list[int] | None:
    try:
        status = os.stat(file)  # noqa: PTH116 - a Path for each file would double the time
    except OSError:
        return None
    return [status.st_size, status.st_mtime_ns]
