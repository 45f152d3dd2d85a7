"""A disk for virtual time, whose syncs take time, hang or fail, and which keeps only synced data."""

import asyncio
import os
from collections import Counter
from pathlib import Path

from simulations.virtual import VirtualMachine


class Disk:
    """The syncs of all members.

    Attributes:
        seconds: how long a sync takes in a thread for syncs. Those in other threads take no time.
        error: each sync raises it.
        syncs: counted by the name of the file or folder.
        inline: the names that a writing thread has synced, which holds up its later writes.
    """

    def __init__(self, monkeypatch):
        self.seconds, self.error = 0.02, None
        self.syncs, self.inline = Counter(), []
        self._kept, self._in_flight, self._hung = {}, None, None
        worker = VirtualMachine.worker

        def new_worker(machine, name):
            return _SyncThread(self) if name.endswith(" syncs") else worker(machine, name)

        monkeypatch.setattr(VirtualMachine, "worker", new_worker)
        monkeypatch.setattr(os, "fsync", self._sync)

    def hang(self):
        self._hung = []

    def recover(self):
        hung, self._hung = self._hung, None
        for end in hung:
            end()

    def kept(self, path):
        """What a power cut would leave of a file."""
        return self._kept.get(path.stat().st_ino, b"")

    def write_back(self, *paths):
        """Save files, as the kernel does at times of its own."""
        self._kept |= {path.stat().st_ino: path.read_bytes() for path in paths if path.is_file()}

    async def cut(self, machine, folder):
        kept = {path: self.kept(path) for path in folder.rglob("*") if path.is_file()}
        await machine.kill()
        for path, data in kept.items():
            path.write_bytes(data)

    def begin(self, work, done):
        """A sync covers what the file has at its beginning, and counts only at its end."""
        self._in_flight = covered = {}
        error = None
        try:
            work()
        except OSError as raised:
            error = raised
        self._in_flight = None

        def end():
            self._kept |= covered
            done(error)

        if self._hung is None:
            asyncio.get_running_loop().call_later(self.seconds, end)
        else:
            self._hung.append(end)

    def _sync(self, descriptor):
        link = Path(f"/proc/self/fd/{descriptor}")
        name = link.readlink().name
        self.syncs[name] += 1
        if self._in_flight is None:
            self.inline.append(name)
        if self.error:
            raise self.error
        if link.is_file():
            kept = self._kept if self._in_flight is None else self._in_flight
            kept[link.stat().st_ino] = link.read_bytes()


class _SyncThread:
    def __init__(self, disk):
        self.submit = disk.begin

    def end(self, last):
        last()
