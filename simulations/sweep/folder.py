"""The folder of a sweep. It may also hold the user's files, so we replace only what we wrote.

The hidden folder `STATE` has a digest of each file that a sweep wrote. A file with other content is
the user's, even if it is a table of ours that a spreadsheet has saved.
"""

import fcntl
import hashlib
import json
import os
from contextlib import suppress
from pathlib import Path
from typing import Self
lazy from collections.abc import Collection, Iterable

from gossip.system.paths import exists, is_file
from simulations.plans.plan import PlanError

__all__ = ["STATE", "Folder"]

STATE = ".gossip-sweep"


class Folder:
    """A context manager that keeps other sweeps out of `path`.

    Args:
        path: is created if it is missing.
        names: the files that this sweep may write.

    Raises:
        PlanError: on entry, if the folder is in use, unwritable, or has a file in the way.
    """

    def __init__(self, path: Path, names: Iterable[str]) -> None:
        self.path = path
        self.state = path / STATE
        self._names = list(names)
        self._list = self.state / "files.json"
        self._digests: dict[str, list[str]] = {}
        """By name. While a file is replaced, both its old and its new content count as ours."""

    def __enter__(self) -> Self:
        try:
            if not exists(self.state):  # a refusal should leave no trace among the user's files
                self._refuse_foreign()
            self.state.mkdir(parents=True, exist_ok=True)
            self._lock = os.open(self.state / "lock", os.O_RDWR | os.O_CREAT, 0o666)
        except OSError as error:
            raise PlanError(f"no sweep can be written to {self.path}: {error.strerror}") from None
        try:
            self._take_lock()
            with suppress(FileNotFoundError, ValueError):  # without the list, no file is ours
                self._digests = json.loads(self._list.read_bytes())
            self._refuse_foreign()
        except BaseException:
            os.close(self._lock)
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        os.close(self._lock)

    def clear(self, plan: Path, folders: Collection[str]) -> None:
        """Delete what an earlier sweep wrote, which could be taken for the results of this one.

        The `plan` that is being run stays, as it may be that sweep's copy. So do the files in
        these `folders`, which are relative to `path`.
        """
        for name in list(self._digests):
            file = self.path / name
            if str(Path(name).parent) in folders or not self._is_ours(name) or file.samefile(plan):
                continue
            file.unlink()
            del self._digests[name]
            with suppress(OSError):  # it has other files
                for parent in Path(name).parents[:-1]:
                    (self.path / parent).rmdir()

    def write(self, name: str, content: bytes, mode: int = 0o666) -> None:
        """Write a file atomically. Its `name` may begin with folders, which are then created.

        Raises:
            FileExistsError: somebody has put a file there, or has changed ours.
            OSError: the write failed. An earlier file is unchanged.
        """
        file = self.path / name
        if self._is_foreign(name):
            raise FileExistsError(_in_the_way(file))
        before = [_digest(file.read_bytes())] if exists(file) else []
        self._digests[name] = [*before, _digest(content)]
        self._replace(self._list, json.dumps(self._digests).encode(), 0o666)
        self._replace(file, content, mode)

    def _take_lock(self) -> None:
        try:
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise PlanError(f"another sweep is using {self.path}; give another --out") from None
        except OSError:  # the shared file systems of some clusters have no locks
            return

    def _refuse_foreign(self) -> None:
        for name in self._names:
            if self._is_foreign(name):
                raise PlanError(_in_the_way(self.path / name))

    def _is_foreign(self, name: str) -> bool:
        return exists(self.path / name, follow_symlinks=False) and not self._is_ours(name)

    def _is_ours(self, name: str) -> bool:
        file = self.path / name
        if name not in self._digests or not is_file(file, follow_symlinks=False):
            return False
        return _digest(file.read_bytes()) in self._digests[name]

    def _replace(self, file: Path, content: bytes, mode: int) -> None:
        new = self.state / "unfinished"
        try:
            new.unlink(missing_ok=True)
            with os.fdopen(
                os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode), "wb"
            ) as stream:
                stream.write(content)
            file.parent.mkdir(parents=True, exist_ok=True)
            new.replace(file)
        except OSError as error:
            with suppress(OSError):
                new.unlink()
            raise OSError(f"{file} cannot be written: {error.strerror}") from None


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def _in_the_way(file: Path) -> str:
    return (
        f"{file} would be overwritten, but no sweep wrote it, or it was changed since: "
        "move it, or give another --out"
    )
