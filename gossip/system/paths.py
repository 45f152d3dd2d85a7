"""Decides whether a path is absent. A path that cannot be examined is not absent.

`Path.exists`, `Path.is_dir`, `Path.glob`, `os.walk` and their relatives hide every error. For them, a
file in a folder that we may not enter does not exist. An agent would then start without its ACLs, or
replace a stored log with an empty one. The functions here raise `OSError` instead, and
``tests/project/test_path_checks.py`` asks for a reason wherever the source does not use them.

All of them block.
"""

import os
import stat
from fnmatch import fnmatchcase
lazy from pathlib import Path

__all__ = ["ABSENT", "exists", "is_file", "is_folder", "matching", "may_exist", "status_of"]

ABSENT = (FileNotFoundError, NotADirectoryError)
"""The only errors that prove that a path is absent. The second is for ``some-file/name``."""


def status_of(path: Path | str, *, follow_symlinks: bool = True) -> os.stat_result | None:
    """Return the result of ``stat``, or None if the path is absent.

    A link to nothing is absent, unless `follow_symlinks` is false.

    Raises:
        OSError: the path cannot be examined, as in a closed folder or on a failing disk.
    """
    try:
        return os.stat(path, follow_symlinks=follow_symlinks)  # noqa: PTH116 - it may be a string
    except ABSENT:
        return None
    except ValueError:  # no file can have this name, such as one with a NUL
        return None


def exists(path: Path | str, *, follow_symlinks: bool = True) -> bool:
    """Whether there is something at a path. Raises `OSError` like `status_of`."""
    return status_of(path, follow_symlinks=follow_symlinks) is not None


def may_exist(path: Path | str, *, follow_symlinks: bool = True) -> bool:
    """Like `exists`, but an error counts as yes.

    Use it where yes is the safe answer, or where the read that follows reports the error.
    """
    try:
        return exists(path, follow_symlinks=follow_symlinks)
    except OSError:
        return True


def is_file(path: Path | str, *, follow_symlinks: bool = True) -> bool:
    """Whether a path is a regular file. Raises `OSError` like `status_of`."""
    found = status_of(path, follow_symlinks=follow_symlinks)
    return found is not None and stat.S_ISREG(found.st_mode)


def is_folder(path: Path | str, *, follow_symlinks: bool = True) -> bool:
    """Whether a path is a folder. Raises `OSError` like `status_of`."""
    found = status_of(path, follow_symlinks=follow_symlinks)
    return found is not None and stat.S_ISDIR(found.st_mode)


def matching(folder: Path, pattern: str) -> list[Path]:
    """Return a folder's entries whose names match a pattern such as ``*.hcl``, sorted.

    An absent folder has no entries.

    Raises:
        OSError: the folder cannot be listed.
    """
    try:
        return sorted(path for path in folder.iterdir() if fnmatchcase(path.name, pattern))
    except ABSENT:
        return []
