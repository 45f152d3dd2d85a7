"""The file of ``tags_file``, in Serf's format: one JSON object of strings. All functions block."""

import errno
import json
import os
import re
import stat
from contextlib import suppress
from pathlib import Path
lazy from collections.abc import Mapping

from agent.config.files import MAX_FILE, DocumentError, read_document
from gossip.errors import GossipError
from gossip.system.files import remove_unfinished, sync_file, write_private
from gossip.system.paths import exists

__all__ = ["TagsFileError", "read_tags", "tidy", "write_tags"]


class TagsFileError(GossipError):
    """The file cannot be read or written. The message names the file and the cause."""


def read_tags(path: Path) -> dict[str, str]:
    """Return the file's tags, or raise `TagsFileError`. A missing or empty file has none."""
    try:
        return _parse(_content(path))
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise TagsFileError(f"tags_file {path} cannot be read: {error.strerror}") from None
    except ValueError as error:
        raise TagsFileError(f"tags_file {path} is unusable: {error}") from None


def _content(path: Path) -> bytes:
    if not stat.S_ISREG(path.stat().st_mode):  # a pipe would block, and /dev/null be replaced
        raise DocumentError("not a regular file")
    with path.open("rb") as file:
        return file.read(MAX_FILE + 1)


def _parse(data: bytes) -> dict[str, str]:
    tags, duplicates = read_document(data, "json")
    if duplicates:
        raise DocumentError(f"the tag {duplicates[0]!r} appears twice")
    for name, value in tags.items():
        if not isinstance(value, str):
            raise DocumentError(f"the value of {name!r} is not a string in quotes")
        try:
            (name + value).encode()
        except UnicodeEncodeError:
            raise DocumentError(f"the tag {name!r} has half of a surrogate pair") from None
    return tags


def write_tags(path: Path, tags: Mapping[str, str]) -> None:
    """Replace the file atomically, and keep its mode. A `TagsFileError` leaves the former content.

    A file that is mounted alone, as by ``docker run -v``, cannot be replaced. It is overwritten in
    place, which is not atomic.
    """
    data = json.dumps(dict(tags), indent=2, sort_keys=True, ensure_ascii=False).encode() + b"\n"
    try:
        if exists(path) and not os.access(path, os.W_OK):  # a rename would ignore the file's mode
            code = errno.EROFS if os.statvfs(path).f_flag & os.ST_RDONLY else errno.EACCES
            raise OSError(code, os.strerror(code))
        _write(path, data)
    except OSError as error:
        with suppress(OSError, ValueError):
            if _content(path) == data:  # some shared folders refuse the sync after the rename
                return
        raise TagsFileError(f"tags_file {path} cannot be written: {error.strerror}") from None


def _write(path: Path, data: bytes) -> None:
    mode = stat.S_IMODE(path.stat().st_mode) if exists(path) else None
    try:
        write_private(path, data, mode=mode)
    except OSError as error:
        # A rename over a mount is EBUSY. In a container, the folder may refuse a new file first.
        is_folder_closed = error.errno in {errno.EACCES, errno.EROFS}
        if error.errno == errno.EBUSY or (is_folder_closed and _is_mounted(path)):
            _overwrite(path, data)
        else:
            raise


def _is_mounted(path: Path) -> bool:
    """Whether a file is a mount point. `os.path.ismount` misses a bind mount from the same disk."""
    target = os.fsencode(path.resolve())
    escaped = re.sub(rb"[ \t\n\\]", lambda found: b"\\%03o" % ord(found[0]), target)
    try:
        mounts = Path("/proc/self/mounts").read_bytes().splitlines()
    except OSError:  # not Linux
        return False
    return any(line.split(b" ")[1] == escaped for line in mounts)


def _overwrite(path: Path, data: bytes) -> None:
    with path.open("r+b") as file:
        file.write(data.ljust(path.stat().st_size))  # valid JSON even before the truncation
        file.truncate(len(data))
        sync_file(file.fileno())


def tidy(path: Path) -> None:
    """Remove what a killed agent left of a write."""
    with suppress(OSError):
        path = path.resolve()
        remove_unfinished(path.parent, path.name)
