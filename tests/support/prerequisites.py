"""What tests need from the machine. A missing prerequisite skips a test, or fails it in CI.

Each one is found by trying it. The user ID says little: root in a container may not make
namespaces, and other users often may.
"""

import functools
import os
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
from typing import NoReturn
lazy from pathlib import Path

import pytest

from simulations.cluster.network.machines import TUN
from simulations.fixture.filters import NEEDS, can_filter
from simulations.local.power_disk import check_power_disks
from simulations.local.walls import system_obstacle
from simulations.peers import PeerMissingError, find_peer
from simulations.peers.release import LAST_RELEASE, release_command
from tests import ROOT
from tests.support import no_namespaces
from tests.support.shared import once
from tests.support.tiers import system_only

_NAMESPACE = """
import sys
from simulations.local.namespace import isolate
if not isolate():
    sys.exit("not permitted, even in a user namespace")
"""
_EXEC = "import os, sys; sys.argv[1:] and os.execvp(sys.argv[1], sys.argv[1:])"
_IPV6 = "import socket; socket.socket(socket.AF_INET6).bind(('::1', 0))"
_MACHINES = """
import asyncio, pathlib, sys
from simulations.cluster.network import machines, nftables
from simulations.local import mounts
router = machines.Router.open() or sys.exit("not permitted, even in a user namespace")
mounts.private_mounts()
nftables.replace_rules([])
asyncio.run(router.new_machine())
mounts.mount_memory(pathlib.Path("/tmp"), 4096)
"""


def missing(reason: str) -> NoReturn:
    """Skip the test for a missing prerequisite, or fail if INTEROP=required."""
    if os.environ.get("INTEROP") == "required":
        pytest.fail(f"INTEROP=required, but {reason}", pytrace=False)
    pytest.skip(reason)


def require(peer: str) -> str:
    """Return the binary of a genuine peer."""
    system_only(peer)
    try:
        return find_peer(peer)
    except PeerMissingError as error:
        missing(str(error))


def require_program(*names: str) -> None:
    """Require ordinary programs on the PATH."""
    if absent := [name for name in names if shutil.which(name) is None]:
        missing(f"not on the PATH: {', '.join(absent)}")


def require_chromium() -> str:
    """Return the browser that CHROMIUM_BIN names, or else the one on the PATH."""
    system_only("a browser")
    found = map(shutil.which, ("chromium-headless-shell", "chromium", "chromium-browser"))
    path = os.environ.get("CHROMIUM_BIN") or next(filter(None, found), None)
    return path or missing("chromium is not on the PATH, and CHROMIUM_BIN is not set")


def require_npm_package(name: str) -> Path:
    """Return the folder of a package that tests/clients/package.json lists."""
    system_only("an npm package")
    folder = ROOT / "tests/clients/node_modules" / name
    if not folder.is_dir():
        missing(f"no npm package {name}: run `npm ci --prefix tests/clients`")
    return folder


def require_previous_release(tmp_path_factory: pytest.TempPathFactory) -> tuple[str, ...]:
    """Return the command that starts an agent of the previous release.

    It needs git and the history, unless OLD_GOSSIP_BIN names an installed ``gossip``.
    """
    system_only("the previous release")
    release = os.environ.get("OLD_GOSSIP_BIN", LAST_RELEASE)

    def unpack() -> tuple[str, ...]:
        return release_command(release, tmp_path_factory.mktemp("release"), ROOT)

    try:
        # All workers use one copy, so its modules are compiled only once.
        return once(tmp_path_factory, "previous-release", unpack)
    except PeerMissingError as error:
        missing(str(error))


def require_ipv6() -> None:
    """Require the address ::1. For a new namespace, see `require_namespaces`."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError as error:
        missing(f"no IPv6 on loopback: {error}")


def require_socket_filters() -> None:
    """Require what the fixture needs for faults on programs and on requests to servers."""
    if not can_filter():
        missing(f"no socket filters: they need {NEEDS}")


def require_namespaces(*command: str, ipv6: bool = False) -> None:
    """Require a new network namespace, in which the command succeeds if there is one."""
    system_only("a namespace")
    if failure := _failure(_NAMESPACE + _EXEC, *command):
        purpose = f" for `{shlex.join(command)}`" if command else ""
        missing(f"no network namespace{purpose}: {failure}")
    if ipv6 and (failure := _failure(_NAMESPACE + _IPV6)):
        missing(f"no IPv6 in a new network namespace: {failure}")


def require_process_namespace() -> list[str]:
    """Return the start of a command line that runs a program as process 1."""
    system_only("a namespace")
    inside = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
    if failure := _failure(_EXEC, *inside, "true"):
        missing(f"no process namespace: {failure}")
    return inside


def require_machines() -> None:
    """Require what a plan needs for partitions and full disks."""
    system_only("a namespace")
    if failure := _failure(_MACHINES):
        missing(f"no namespaces with ip, veth, nftables and mounts: {failure}")


def require_own_sockets() -> None:
    """Require a system on which agents can cut their own sockets, and tests can deny namespaces."""
    if obstacle := system_obstacle():
        missing(obstacle)
    if not no_namespaces.is_supported():
        missing("tests/support/no_namespaces.py does not know this machine's system calls")


def require_power_disks() -> None:
    """Require root, loop devices and mkfs.ext4, as a power cut does."""
    system_only("a loop device")
    try:
        check_power_disks()
    except OSError as error:
        missing(f"no power cuts: {error}")


def require_tun() -> None:
    """Require the right to open /dev/net/tun."""
    system_only("a TUN device")
    try:
        os.close(os.open(TUN, os.O_RDWR))
    except OSError as error:
        missing(f"no TUN device: {error}")


@functools.cache
def can_give_files_away() -> bool:
    """Whether this process may change the owner of a file, as root usually may."""
    with tempfile.TemporaryFile() as file:
        try:
            os.fchown(file.fileno(), os.getuid() + 1, os.getgid() + 1)
        except OSError:
            return False
    return True


@functools.cache
def _failure(program: str, *arguments: str) -> str:
    """Run Python code in a child, whose namespaces it may change. Return why it failed, or ""."""
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    if done.returncode == 0:
        return ""
    return done.stderr.strip().rpartition("\n")[2] or f"exit status {done.returncode}"
