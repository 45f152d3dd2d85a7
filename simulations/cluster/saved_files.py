"""Save the evidence of a run beside its logs, and list it in the record."""

import shutil
import stat
from pathlib import Path

from gossip.system.paths import ABSENT, is_folder
from simulations.local.keeper import Capture
from simulations.local.program import SHORT_OUTPUT
lazy from simulations.cluster.results.outcomes import Verdict
lazy from simulations.cluster.results.record import Record

__all__ = ["SavedFiles"]

SHARED = "GOSSIP_SHARED"
"""The name of the copy. It is replaced, so it must be unlike the name of a user's own folder."""
SHARED_LIMIT = 256 << 20
"""Bytes that are copied from the shared folder. A file that no longer fits is left out."""


class SavedFiles:
    """Saves to `folder`, if there is one. An error becomes a warning, so that the verdict survives."""

    def __init__(self, folder: Path | None, record: Record) -> None:
        self._folder = folder
        self._record = record

    def save_output(self, verdict: Verdict, output: str) -> None:
        """Save the output of a step's command, and give the verdict its start and its end."""
        data = output.encode()
        short = Capture(SHORT_OUTPUT)
        short.add(data)
        verdict.output = short.text()
        if self._folder is None or not data:
            return
        name = f"{verdict.node}.step-{verdict.step}.txt"
        try:
            (self._folder / name).write_bytes(data)
        except OSError as error:
            self._record.warnings.append(f"{name} was not saved: {error.strerror}.")
        else:
            verdict.file = name
            self._record.files.append(name)

    def save_shared(self, shared: Path) -> None:
        """Copy the regular files of the shared folder. Its writers must have ended."""
        missing: list[str] = []

        def note(error: OSError) -> None:
            if not isinstance(error, ABSENT):
                missing.append(f"{Path(error.filename).relative_to(shared)} ({error.strerror})")

        paths = [parent / name for parent, _, names in shared.walk(on_error=note) for name in names]
        if self._folder is None or not (paths or missing):
            return
        copy = self._folder / SHARED
        shutil.rmtree(copy, ignore_errors=True)
        room = SHARED_LIMIT
        for path in sorted(paths):
            name = path.relative_to(shared)
            try:
                status = path.lstat()
                if status.st_size > room:
                    missing.append(f"{name} (the limit is {SHARED_LIMIT >> 20} MiB in all)")
                elif stat.S_ISREG(status.st_mode):
                    (copy / name).parent.mkdir(parents=True, exist_ok=True)
                    shutil.copyfile(path, copy / name)
                    room -= status.st_size
            except OSError as error:
                missing.append(f"{name} ({error.strerror})")
        if is_folder(copy):
            self._record.files.append(SHARED)
        if missing:
            more = f" and {len(missing) - 1} more" if missing[1:] else ""
            self._record.warnings.append(f"The copy of {SHARED} lacks {missing[0]}{more}.")
