"""Tells whether the catalog's file has been deleted or replaced while it is open."""

import os
import weakref
lazy from pathlib import Path

__all__ = ["HeldFile"]

_FLAGS = getattr(os, "O_PATH", os.O_RDONLY)
"""Closing any other kind of descriptor drops the locks that SQLite has on the file."""


class HeldFile:
    """A descriptor of the file that is now at `path`. Close it after SQLite's connection.

    A store whose disk hangs closes neither, so the garbage collector frees both.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._descriptor = os.open(path, _FLAGS)
        self.close = weakref.finalize(self, os.close, self._descriptor)
        self._can_tell = not self._looks_lost()  # some file systems count no links

    def is_lost(self) -> bool:
        """Whether the file has no name left, or another file has taken its path.

        A path that is merely gone proves nothing: a renamed folder keeps its writes.
        """
        return self._can_tell and self._looks_lost()

    def _looks_lost(self) -> bool:
        try:
            held = os.fstat(self._descriptor)
            return not held.st_nlink or not os.path.samestat(held, self._path.stat())
        except OSError:  # SQLite reports a failing disk
            return False
