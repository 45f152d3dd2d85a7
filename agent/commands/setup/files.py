"""Planned files: compare them with the disk, then create those that are missing.

No file is ever replaced. Each appears whole and with its final mode, so an interrupted run can be
repeated.
"""

import os
import re
import shutil
from contextlib import suppress
from typing import NamedTuple
lazy from collections.abc import Iterable, Iterator, Sequence
lazy from pathlib import Path

from agent.commands.support.base import CommandError
from gossip.system.files import create_private, remove_unfinished, sync_file, sync_folder
from gossip.system.paths import exists, is_file
from gossip.system.texts import decode_text

__all__ = ["File", "create", "is_in_place", "missing_files", "remove_second_links"]


class File(NamedTuple):
    """A file that should exist. The text of a secret one is never shown."""

    path: "Path"
    text: str
    is_secret: bool = False


def missing_files(files: Sequence[File]) -> list[File]:
    """Return the files that do not exist yet, or raise `CommandError` if another one differs."""
    missing = [file for file in files if not exists(file.path, follow_symlinks=False)]
    if lines := [line for file in files if file not in missing for line in _differences(file)]:
        advice = "Nothing was written. Edit such a file yourself, or remove it and run this again."
        raise CommandError("\n".join([*lines, advice]))
    return missing


def is_in_place(file: File) -> bool:
    """Whether the disk has this file with these statements, as from an earlier release."""
    return is_file(file.path) and not any(_differences(file))


def _differences(file: File) -> Iterator[str]:
    """Describe how the disk differs, without quoting it: somebody may have added a secret."""
    text = file.path.read_text("utf-8", "replace")
    if text == file.text:  # such as a token that is kept, in whatever encoding
        return
    with suppress(ValueError):  # an editor may have added a byte order mark
        text = decode_text(file.path.read_bytes())
    found = _statements(text)
    wanted = list(_statements(file.text).values())
    if list(found.values()) == wanted:
        return
    yield f"{file.path} differs from what this command would write"
    yield from (
        f"  line {n} is changed or added" for n, line in found.items() if line not in wanted
    )
    if file.path.suffix == ".rules":  # a line of JavaScript must not be pasted by itself
        yield "  it should have one rule for each unit of -may-restart"
    elif not file.is_secret:
        yield from (f"  it lacks: {line}" for line in wanted if line not in found.values())


def _statements(text: str) -> dict[int, str]:
    """The lines by number, without comments, which another release may word differently."""
    lines = enumerate(map(str.strip, text.split("\n")), 1)
    return {number: line for number, line in lines if line and not line.startswith(("#", "//"))}


def create(file: File, group: str | None) -> None:
    """Create a file and its folders. Besides its owner, only `group` may read a secret.

    Raises:
        OSError: the write failed, or another process created the file meanwhile.
    """
    path = file.path
    umask = os.umask(0o022)  # root's may be so strict that the service could not enter the folders
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
    finally:
        os.umask(umask)
    remove_unfinished(path.parent, path.name)
    temporary = path.with_name(f".{path.name}.{os.urandom(4).hex()}.new")
    try:
        with os.fdopen(create_private(temporary), "wb") as stream:
            if not file.is_secret:
                temporary.chmod(0o644)
            elif group:
                shutil.chown(temporary, group=group)
                temporary.chmod(0o640)
            stream.write(file.text.encode())
            stream.flush()
            sync_file(stream.fileno())
        path.hardlink_to(temporary)  # a rename would replace the key of a simultaneous run
    finally:
        temporary.unlink(missing_ok=True)
    sync_folder(path.parent)


def remove_second_links(paths: Iterable[Path]) -> None:
    """Remove the temporary names that a killed `create` left on finished files.

    Only a hard link to the file itself is removed, so no content is lost. A failure is ignored,
    because a repeat that has nothing to write must also work in a read-only folder.
    """
    for path in paths:
        with suppress(OSError):
            for link in _second_links(path):
                link.unlink()
                sync_folder(link.parent)


def _second_links(path: Path) -> Iterator[Path]:
    temporary_name = re.compile(rf"\.{re.escape(path.name)}\.[0-9a-f]{{8}}\.new")
    finished = path.lstat()
    for other in path.parent.iterdir():
        if temporary_name.fullmatch(other.name) and os.path.samestat(other.lstat(), finished):
            yield other
