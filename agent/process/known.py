"""Recognizes a program that is not our child, although its process ID may have been used again.

An ID, a start time and a boot ID name one process for good. This needs Linux.
"""

import asyncio
import os
from typing import NamedTuple

from agent.process.table import Process, boot_id

__all__ = ["POLL_INTERVAL", "KnownProcess"]

POLL_INTERVAL = 0.1
"""Seconds between two looks at processes whose end the kernel does not announce."""


class KnownProcess(NamedTuple):
    """A process, and the one that started it. `started` is in ticks since the boot."""

    pid: int
    started: int
    boot: str
    starter: int

    @classmethod
    def of_child(cls, pid: int) -> KnownProcess | None:
        """Return a child that is not reaped yet, or None if the system cannot identify it."""
        try:
            process = Process(pid)
            known = cls(pid, process.started, boot_id(), os.getpid())
        except OSError, ValueError:
            return None
        # A /proc of another PID namespace shows some other process.
        return known if process.parent == known.starter else None

    def is_orphan(self) -> bool | None:
        """Tell whether it runs on without its starter. None means that /proc cannot be read now."""
        try:
            process = Process(self.pid)
            is_same = (process.started, boot_id()) == (self.started, self.boot)
        except FileNotFoundError, ProcessLookupError, ValueError:
            return False
        except OSError:
            return None
        return is_same and not process.is_zombie and process.parent != self.starter

    async def wait(self) -> None:
        """Wait until an orphan is known to have ended."""
        while self.is_orphan() is not False:
            try:
                descriptor = os.pidfd_open(self.pid)
            except AttributeError, OSError:  # before Linux 5.3, or out of descriptors
                await asyncio.sleep(POLL_INTERVAL)
                continue
            try:
                if self.is_orphan():  # so the descriptor is not that of a successor
                    await _readable(descriptor)
                    return
            finally:
                os.close(descriptor)
            await asyncio.sleep(POLL_INTERVAL)


async def _readable(descriptor: int) -> None:
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(descriptor, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(descriptor)
