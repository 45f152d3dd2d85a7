"""Runs a command as a container engine would, with namespaces and without an image.

A container has a network, a host name, mounts and process IDs of its own. Its command is PID 1 and
runs as the given user. Names resolve only through a hosts file that the test writes. The programs
are those of the test's environment.
"""

import functools
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path
lazy from collections.abc import Mapping, Sequence

from simulations.local.process import Process
lazy from simulations.cluster.network.machines import Machine

__all__ = ["PROGRAMS", "Container", "as_user", "put", "usable_id"]

PROGRAMS = Path(sys.executable).parent


def _setpriv(user: int, group: int) -> list[str]:
    return ["setpriv", f"--reuid={user}", f"--regid={group}", "--clear-groups", "--pdeathsig=keep"]


@functools.cache
def _has_other_users() -> bool:
    command = [*_setpriv(12345, 12345), PROGRAMS / "gossip", "version"]
    return subprocess.run(command, capture_output=True, cwd="/", check=False).returncode == 0


def usable_id(number: int | str) -> int:
    """A user or group ID, or 0 if no other user exists here or may read the checkout."""
    return int(number) if _has_other_users() else 0


def as_user(user: int | str, group: int | str) -> list[str]:
    """The start of a command line that drops root's rights; see `usable_id`."""
    return _setpriv(int(user), int(group)) if _has_other_users() else []


def put(path: Path, text: str | None, mode: int, user: int | str = 0, group: int | str = 0) -> Path:
    """Create a file, or a folder if `text` is None."""
    path.parent.mkdir(parents=True, exist_ok=True)
    if text is None:
        path.mkdir()
    else:
        path.write_text(text)
    os.chown(path, usable_id(user), usable_id(group))
    path.chmod(mode)
    return path


class Container(Process):
    """A container whose own files are in `folder`. `mounts` maps paths inside to paths outside."""

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        *,
        folder: Path,
        machine: Machine,
        user: Sequence[str],
        mounts: Mapping[str, Path],
        environment: Mapping[str, str] | None = None,
    ) -> None:
        self.machine = machine
        self.address = machine.address
        self._hosts = put(folder / "etc/hosts", "", 0o644)
        put(folder / "etc/nsswitch.conf", "hosts: files\n", 0o644)
        put(folder / "etc/host.conf", "multi on\n", 0o644)
        if (libraries := Path("/etc/ld.so.cache")).exists():
            (folder / "etc/ld.so.cache").write_bytes(libraries.read_bytes())
        steps = [
            ["hostname", name],
            ["mount", "--bind", folder / "etc", "/etc"],
            ["mount", "-t", "tmpfs", "-o", "mode=755", "none", "/run"],
            ["mount", "-t", "tmpfs", "-o", "mode=755", "none", "/var/lib"],
        ]
        for inside, outside in mounts.items():
            steps += [
                ["mkdir", "-p", inside]
                if outside.is_dir()
                else ["install", "-D", os.devnull, inside],
                ["mount", "--bind", outside, inside],
            ]
        steps += [["cd", "/"], ["exec", *user, *command]]
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        super().__init__(
            name,
            ["unshare", "--mount", "--uts", "--pid", "--kill-child", "sh", "-c", script],
            log=folder / "log",
            environment={"PATH": f"{PROGRAMS}:{os.environ['PATH']}", **(environment or {})},
            namespace=machine.namespace,
        )

    def resolve(self, name: str, addresses: Sequence[str]) -> None:
        """Set the only name that resolves in this container."""
        self._hosts.write_text("".join(f"{address} {name}\n" for address in addresses))

    async def terminate(self, grace: float) -> int:
        """Send SIGTERM to PID 1, and return its exit status. `unshare` ignores the signal."""
        os.killpg(self.pid, signal.SIGTERM)
        return await self.wait(grace)
