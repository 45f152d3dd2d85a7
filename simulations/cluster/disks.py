"""Disks in memory, which a ``disk_full`` step can fill. They need a private mount namespace."""

from __future__ import annotations

import contextlib
import shutil
from typing import TYPE_CHECKING

from simulations.local.mounts import mount_memory

if TYPE_CHECKING:
    from pathlib import Path

__all__ = ["AGENT_DISK", "PROGRAM_DISK", "Disk"]

AGENT_DISK = 4 << 20
PROGRAM_DISK = 4 << 30
"""Sizes in bytes. Only the part that is in use takes memory."""
_MARGIN = 16 << 20
"""Bytes that a program may write between measuring its disk and shrinking it."""


class Disk:
    """A tmpfs of `size` bytes at `folder`. The constructor mounts it, or raises OSError."""

    def __init__(self, folder: Path, size: int) -> None:
        self._folder = folder
        self._size = size
        folder.mkdir(parents=True, exist_ok=True)
        mount_memory(folder, size)

    def set_full(self, *, full: bool) -> None:
        """Take all free space, or give it back. Raises OSError."""
        filler = self._folder / "filler"
        if not full:
            filler.unlink(missing_ok=True)
            mount_memory(self._folder, self._size, resize=True)
            return
        usage = shutil.disk_usage(self._folder)
        if usage.free > _MARGIN:  # shrink it first, so that the filler takes little memory
            mount_memory(self._folder, usage.used + _MARGIN, resize=True)
        with contextlib.suppress(OSError), filler.open("ab", buffering=0) as file:
            while True:
                file.write(bytes(1 << 16))
