"""The disks that a plan's steps can fill, or whose power they can cut.

They need a private mount namespace. A folder that no step affects needs no disk of its own.

A program that a ``disk_full`` names has its folder in memory for the whole run, with room for 4
GiB. As on a real disk, it can still write into space that it has allocated before.
"""

import contextlib
import os
import shutil
import threading
lazy from collections.abc import Callable
lazy from pathlib import Path

from simulations.cluster.results.power_cuts import MOST_CHANGES, CutFolder
from simulations.local.folder_sizes import FolderSizes
from simulations.local.mounts import mount_memory
from simulations.local.power_disk import PowerDisk
lazy from simulations.plans.plan import Plan

__all__ = ["PROGRAM_FOLDER", "Disks"]

AGENT_DISK = 4 << 20
PROGRAM_DISK = 4 << 30
POWER_DISK = 4 << 30
"""Sizes in bytes. Only the part that is in use takes memory or space."""
_MARGIN = 16 << 20
"""Bytes that a program may write between measuring its disk and shrinking it."""
_FILLER = "filler"
PROGRAM_FOLDER = "data"
"""The folder that a program gets on its disk, so that it does not see the filler."""


class Disks:
    """The disks of one node, by program. The agent's is under the empty string.

    All methods block, and raise OSError. Always call `close`.
    """

    def __init__(self, plan: Plan) -> None:
        self._may_lose_power = any(step.power for step in plan.steps)
        self._may_fill = {step.program for step in plan.steps if step.do == "disk_full"}
        self._folders: dict[str, Path] = {}
        self._with_power: dict[str, PowerDisk] = {}
        self._turn = threading.Lock()
        """`lose_power` runs in a thread. Meanwhile the folders have no disks under them."""

    def add(self, program: str, folder: Path) -> bool:
        """Mount a disk at `folder` if the plan needs one there. Return whether it does."""
        if self._may_lose_power:
            self._with_power[program] = PowerDisk(folder, POWER_DISK)
        elif program in self._may_fill:
            folder.mkdir(parents=True, exist_ok=True)
            mount_memory(folder, _memory_size(program))
        else:
            return False
        self._folders[program] = folder
        return True

    def sync(self) -> None:
        """Make sure that no power cut undoes the folders that we have made or emptied."""
        with self._turn:
            for disk in self._with_power.values():
                disk.sync()

    def set_full(self, is_full: Callable[[str], bool]) -> None:
        """Take all free space on each disk whose program `is_full`, and give it back on others."""
        with self._turn:
            for program in self._may_fill & self._folders.keys():
                if is_full(program):
                    self._take_space(program)
                else:
                    self._give_space(program)

    def lose_power(self) -> list[CutFolder]:
        """Drop all that was not synced, and return what that was.

        Kill the processes first, and call `set_full` after.
        """
        with self._turn:
            before = {
                program: FolderSizes(disk.folder / PROGRAM_FOLDER if program else disk.folder)
                for program, disk in self._with_power.items()
            }
            for disk in self._with_power.values():
                disk.cut()
            for disk in self._with_power.values():
                disk.restore()
            return [_compare(program, listed) for program, listed in before.items()]

    def close(self) -> None:
        """Free the loop devices. Disks in memory end with the namespace."""
        with self._turn:
            while self._with_power:
                self._with_power.popitem()[1].close()

    def _give_space(self, program: str) -> None:
        folder = self._folders[program]
        (folder / _FILLER).unlink(missing_ok=True)
        if program not in self._with_power:
            mount_memory(folder, _memory_size(program), resize=True)

    def _take_space(self, program: str) -> None:
        folder = self._folders[program]
        usage = shutil.disk_usage(folder)
        filler = folder / _FILLER
        # Writing gigabytes would take long, and as much real memory or space.
        if usage.free > _MARGIN and program in self._with_power:
            with filler.open("ab") as file:
                os.posix_fallocate(file.fileno(), file.tell(), usage.free - _MARGIN)
        elif usage.free > _MARGIN:
            mount_memory(folder, usage.used + _MARGIN, resize=True)
        with contextlib.suppress(OSError), filler.open("ab", buffering=0) as file:
            while True:
                file.write(bytes(1 << 16))


def _compare(program: str, before: FolderSizes) -> CutFolder:
    ours = None if program else _FILLER
    changes = [change for change in before.changes() if change.name != ours]
    files = sum(name != ours and not name.endswith("/") for name in before.sizes)
    return CutFolder(program, files, before.is_complete, len(changes), changes[:MOST_CHANGES])


def _memory_size(program: str) -> int:
    return PROGRAM_DISK if program else AGENT_DISK
