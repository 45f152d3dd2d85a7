"""The folder for the demo's data and logs. It may also hold the user's files, or a running demo."""

import contextlib
import fcntl
import os
import re
import shutil
import sys
lazy from collections.abc import Iterator, Sequence
lazy from pathlib import Path

from gossip.system.paths import is_file, is_folder, may_exist
from simulations.local.scratch import ScratchFolder

__all__ = ["demo_folder"]

MARK = ".gossip-demo"
"""An empty file in each subfolder that we make, since a script may take the log or the data away."""
NEXT = "gossip-next"
"""The subfolder for a demo that finds its folder in use."""


@contextlib.contextmanager
def demo_folder(keep: Path | None, names: Sequence[str]) -> Iterator[Path]:
    """Yield a folder in which the subfolders `names` replace those of the last run.

    It is `keep`, or a folder inside it while another run uses `keep`. For None it is temporary.

    Raises:
        RuntimeError: something else has one of the names. Nothing was changed.
    """
    if keep is None:
        with ScratchFolder("gossip-cluster-") as scratch:
            yield scratch
        return
    with _first_unused(keep) as folder:
        if folder != keep:
            sys.stderr.write(f"Another run uses {keep}, so this one uses {folder}\n")
        _replace_subfolders(folder, names)
        yield folder


@contextlib.contextmanager
def _first_unused(folder: Path) -> Iterator[Path]:
    """Lock and yield `folder`, or else the first free `NEXT` below it."""
    while True:
        folder.mkdir(parents=True, exist_ok=True)
        lock = os.open(folder, os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            folder /= NEXT
        else:
            yield folder
            return
        finally:
            os.close(lock)


def _replace_subfolders(folder: Path, names: Sequence[str]) -> None:
    leftovers = [path for path in folder.iterdir() if _is_leftover(path)]
    needed = [folder / name for name in names]
    for path in needed:
        if path not in leftovers and not _is_vacant(path):
            raise RuntimeError(
                f"{path} is in the way, and does not look like the data of an earlier demo:"
                " move it away, or choose another folder with --keep DIR (make run KEEP=DIR)"
            )
    for path in leftovers:
        shutil.rmtree(path)
    for path in needed:
        path.mkdir(exist_ok=True)
        (path / MARK).touch()


def _is_leftover(path: Path) -> bool:
    """Whether an earlier run made this folder. Up to 0.9.3, only its content shows that."""
    if not re.fullmatch(r"(dc\d+-)?node\d+|etcd-dc\d+", path.name):
        return False
    found = _names_in(path) or set()
    if MARK in found:
        return True
    if path.name.startswith("etcd"):
        return "etcd1" in found and "log" in (_names_in(path / "etcd1") or ())
    data = _names_in(path / "data")
    if "log" not in found or data is None or not is_file(path / "log"):
        return False
    is_failed_start = found == {"log", "data"} and data <= {"agent.lock"}
    return "node-id" in data or {"agent.lock", "serf"} <= data or is_failed_start


def _is_vacant(path: Path) -> bool:
    """Whether nothing is there, or only the empty folders of a failed start up to 0.9.3."""
    if (found := _names_in(path)) is None:
        return not may_exist(path, follow_symlinks=False)
    return all(
        re.fullmatch(r"data|etcd\d+", name) and _names_in(path / name) == set() for name in found
    )


def _names_in(path: Path) -> set[str] | None:
    """List a folder. Return None for a link, and for anything that cannot be listed."""
    try:
        if not is_folder(path, follow_symlinks=False):
            return None
        return {entry.name for entry in path.iterdir()}
    except OSError:
        return None
