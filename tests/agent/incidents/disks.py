"""The data directories of a fleet, and their faults. The files are real."""

import errno
import fcntl
import os
import shutil
from contextlib import contextmanager
from itertools import count
from typing import Any
from unittest.mock import patch
lazy from collections.abc import Iterator
lazy from pathlib import Path

lazy from simulations.virtual import VirtualLoop

__all__ = ["Disks"]


class Disks:
    """One directory for each machine, below `root`.

    Attributes:
        full: the machines that can overwrite a file, but can neither append to one nor fill a new one.
    """

    def __init__(self, loop: VirtualLoop, root: Path) -> None:
        self.full: set[str] = set()
        self._loop = loop
        self._unused = (root / str(number) for number in count())
        self._folders: dict[str, Path] = {}

    def folder(self, name: str) -> Path:
        """Return the directory from which a machine starts."""
        if name not in self._folders:
            self.wipe(name)
        return self._folders[name]

    def wipe(self, name: str) -> None:
        """Give a machine an empty directory for its next start."""
        self._folders[name] = next(self._unused)
        self._folders[name].mkdir(mode=0o700)

    def freeze(self, name: str) -> None:
        """Let the next start find the files as they are now, whatever the running agent writes."""
        self.copy(name, name)

    def copy(self, source: str, name: str) -> None:
        """Let the next start of a machine find the files that `source` has now."""
        self._folders[name] = shutil.copytree(self.folder(source), next(self._unused))

    def truncate(self, name: str, pattern: str, size: int) -> None:
        """Cut `size` bytes off each file that matches a glob pattern."""
        # Hides errors: the search has made this folder and all that is in it.
        for path in self._folders[name].glob(pattern):
            os.truncate(path, max(path.stat().st_size - size, 0))

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace the functions through which the agent writes."""
        real_write = os.write
        real_fdopen = os.fdopen

        def write(file: int, data: bytes) -> int:
            if self._lacks_room(file):
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return real_write(file, data)

        def fdopen(file: int, *args: Any, **options: Any) -> Any:
            if self._lacks_room(file):
                os.close(file)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return real_fdopen(file, *args, **options)

        with patch.multiple(os, write=write, fdopen=fdopen):
            yield

    def _lacks_room(self, file: int) -> bool:
        machine = self._loop.current
        if machine is None or machine.name not in self.full:
            return False
        return bool(fcntl.fcntl(file, fcntl.F_GETFL) & os.O_APPEND) or not os.fstat(file).st_size
