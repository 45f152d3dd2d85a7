"""List the names and sizes of a folder's files, and compare them later.

No file is opened and nothing is synced, so a listing does not change what a power cut drops.
"""

import os
import stat
import time
from collections import deque
from dataclasses import dataclass
lazy from collections.abc import Iterator
lazy from pathlib import Path

__all__ = ["FileChange", "FolderSizes"]

MOST_ENTRIES = 2000
LIST_WITHIN = 0.1
"""Seconds. A listing ends at either limit, because the power cut waits for it."""


@dataclass(frozen=True, slots=True)
class FileChange:
    """A file's size in bytes at two times. None means that it did not exist."""

    name: str
    """The path within the folder. That of a folder ends with a slash, and its size is 0."""
    before: int | None
    after: int | None


class FolderSizes:
    """The entries of `folder` as they are now, the outer ones first. Links are not followed.

    Attributes:
        sizes: in bytes, by `FileChange.name`.
        is_complete: False if the listing met a limit or an error.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.sizes: dict[str, int] = {}
        self.is_complete = False
        deadline = time.monotonic() + LIST_WITHIN
        try:
            for name, size in _entries(folder):
                if len(self.sizes) == MOST_ENTRIES or time.monotonic() > deadline:
                    return
                self.sizes[name] = size
        except OSError:
            return
        self.is_complete = True

    def changes(self) -> list[FileChange]:
        """Return the entries that have since gone, come or changed their size, the outer ones first."""
        # Only a complete listing proves that a name was absent.
        now = FolderSizes(self._folder).sizes if self.is_complete else {}
        now |= {name: size for name in self.sizes if (size := self._size_now(name)) is not None}
        names = sorted(now.keys() | self.sizes.keys(), key=_outer_first)
        found = (FileChange(name, self.sizes.get(name), now.get(name)) for name in names)
        return [change for change in found if change.before != change.after]

    def _size_now(self, name: str) -> int | None:
        try:
            status = (self._folder / name).lstat()
        except OSError:
            return None
        is_folder = stat.S_ISDIR(status.st_mode)
        if is_folder != name.endswith("/"):
            return None
        return 0 if is_folder else status.st_size


def _entries(folder: Path) -> Iterator[tuple[str, int]]:
    waiting = deque([""])
    while waiting:
        prefix = waiting.popleft()
        with os.scandir(folder / prefix) as entries:
            for entry in entries:
                name = prefix + entry.name
                # Hides errors: only those of an entry that has just gone. `os.DirEntry` raises the others.
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(f"{name}/")
                    yield f"{name}/", 0
                else:
                    yield name, entry.stat(follow_symlinks=False).st_size


def _outer_first(name: str) -> tuple[int, str]:
    return name.rstrip("/").count("/"), name
