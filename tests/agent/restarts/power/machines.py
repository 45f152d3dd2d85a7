"""Three agents whose data directories are on disks that can lose their power."""

import asyncio
import contextlib
import json
import os
import shlex
from pathlib import Path
lazy import random
lazy from collections.abc import Sequence

from gossip.wire.keyring import encode_key
from simulations.cluster.cluster import LocalCluster
from simulations.local.power_disk import PowerDisk
from tests.agent.restarts.power.record import JOB, LATEST, MEMBERS
from tests.agent.restarts.witness import Journal
lazy from simulations.local.agent import LocalAgent

__all__ = ["Machines"]

DISK_SIZE = 64 << 20
_HANDLER = r"""
folder=$1 member=$2
read -r label && [ ! -e "$folder/$member/off" ] || exit
echo start $$ $member $SERF_USER_EVENT ${GOSSIP_EVENTS_MISSED:-0} $label >>"$folder/journal"
"""
"""The journal is on none of the disks. A run outlives its agent, so it checks that it has power."""


class Machines:
    """A server and two clients with a gossip key, in the new `folder`. `stack` removes them.

    They have no join addresses, so after a cut they find each other only by their snapshots.
    """

    def __init__(self, folder: Path, stack: contextlib.AsyncExitStack) -> None:
        folder.mkdir()
        self.key = os.urandom(32)
        self.journal = stack.enter_context(contextlib.closing(Journal(folder, MEMBERS)))
        self.cluster = LocalCluster(0, servers=1, bootstrap=True, folder=folder)
        self.agents: dict[str, LocalAgent] = {}
        self._disks: dict[str, PowerDisk] = {}
        (folder / "handler").write_text(_HANDLER)
        for name in MEMBERS:
            disk = PowerDisk(folder / name / "disk", DISK_SIZE)
            self._disks[name] = stack.enter_context(contextlib.closing(disk))
            config = folder / name / "config.json"
            config.touch(0o600)
            config.write_text(json.dumps(self._settings(folder, name)))
            data = disk.folder / "lib" / "gossip"  # the agent must make both folders
            flags = (f"-config-file={config}", f"-data-dir={data}")
            self.agents[name] = self.cluster.add(*flags, name=name)
        stack.push_async_callback(self.cluster.close)

    def _settings(self, folder: Path, name: str) -> dict[str, object]:
        command = shlex.join(["sh", str(folder / "handler"), str(folder), name])
        return {
            "encrypt": encode_key(self.key),
            "event_handlers": [f"user:{JOB}={command}", f"latest:{LATEST}={command}"],
        }

    def files(self, member: str) -> list[Path]:
        """Return the files on a member's disk. Unlike `rglob`, this tolerates changing folders."""
        found = os.walk(self._disks[member].folder)
        return [Path(folder, name) for folder, _, names in found for name in names]

    def has_warned_of_its_disk(self, member: str) -> bool:
        """Whether an agent has logged that it answers without a late write or sync."""
        return b" is late because " in self.agents[member].process.log.read_bytes()

    def write_back(self, dice: random.Random) -> None:
        """Save one file of each disk, as the kernel does in its own time and order."""
        for member in MEMBERS:
            path = dice.choice(self.files(member))
            with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
                os.fsync(file.fileno())

    def cut(self, members: Sequence[str]) -> None:
        """Freeze the agents, and drop what their disks have not saved."""
        for name in members:
            self.agents[name].process.pause()
            (self.agents[name].folder / "off").touch()
        for name in members:
            self._disks[name].cut()

    async def start(self, members: Sequence[str]) -> None:
        """Start agents after `restore`, without waiting for an answer."""
        for name in members:
            (self.agents[name].folder / "off").unlink()
            await self.agents[name].start()

    async def restore(self, members: Sequence[str]) -> None:
        """Kill the frozen agents, and give them their disks back."""
        await asyncio.gather(*(self.agents[name].process.kill() for name in members))
        for name in members:
            self._disks[name].restore()
