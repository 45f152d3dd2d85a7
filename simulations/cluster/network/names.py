"""Make the names of nodes resolve, with a copy of ``/etc/hosts`` in a private mount namespace.

Every resolver reads that file, including those of Go and of static executables, which a preloaded
library would miss. Only the copy is ever opened for writing.

The copy follows ``join`` and ``new_address`` at once, but a running program may cache it, as Go
does for 5 s. If the system forbids the mount, the run continues with a warning.
"""

import contextlib
import re
from pathlib import Path
lazy from collections.abc import Collection, Mapping

from gossip.system.paths import exists
from simulations.local.mounts import mount_file, private_mounts, unmount

__all__ = ["Names"]

_HOSTS = Path("/etc/hosts")
_SWITCH = Path("/etc/nsswitch.conf")
_FILES_NOT_FIRST = re.compile(rb"^hosts:(?![ \t]*files\b)", re.MULTILINE)


class Names:
    """The hosts file of the processes that this thread starts between `open` and `close`."""

    def __init__(self, folder: Path) -> None:
        """The copies are kept in `folder`, which `open` creates."""
        self._folder = folder
        self._covered: list[Path] = []
        self._own_entries = b""

    @property
    def is_open(self) -> bool:
        """Whether the names of nodes resolve."""
        return bool(self._covered)

    def open(self, nodes: Collection[str]) -> None:
        """Cover the machine's file, keeping its entries except those of `nodes`. Raises OSError."""
        private_mounts()
        self._folder.mkdir()
        taken = {name.encode() for name in nodes}
        for line in _HOSTS.read_bytes().splitlines():
            words = [word for word in line.partition(b"#")[0].split() if word not in taken]
            if len(words) > 1:
                self._own_entries += b" ".join(words) + b"\n"
        self._cover(_HOSTS, self._own_entries)
        # A source such as systemd-resolved answers from outside, where the nodes are unknown.
        if exists(_SWITCH) and _FILES_NOT_FIRST.search(sources := _SWITCH.read_bytes()):
            self._cover(_SWITCH, _FILES_NOT_FIRST.sub(b"hosts: files ", sources))

    def update(self, addresses: Mapping[str, str]) -> None:
        """Publish the address of every node, with new nodes last. Does nothing unless open."""
        if not self.is_open:
            return
        # A mount would not follow a rename, and truncating would show readers an empty file.
        # So write in place, with padding that keeps each line at its offset.
        entries = "".join(f"{address:15} {name}\n" for name, address in addresses.items())
        with (self._folder / _HOSTS.name).open("r+b") as copy:
            copy.write(self._own_entries + entries.encode())

    def close(self) -> None:
        """Unmount our copies of files such as ``/etc/hosts``, so that the next run lacks these names."""
        while self._covered:
            with contextlib.suppress(OSError):  # replacing the machine's file has ended the mount
                unmount(self._covered.pop())

    def _cover(self, path: Path, content: bytes) -> None:
        copy = self._folder / path.name
        copy.write_bytes(content)
        copy.chmod(0o644)  # a program may change its user
        mount_file(copy, path)
        self._covered.append(path)
