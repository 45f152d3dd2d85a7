"""Runs tests in a new network namespace: ``python -m tests.support.own_network KIND FILE``.

    empty   nothing but loopback
    nat     every source port is renumbered, see `tests.support.nat`
    link    loopback has link-local addresses too, which need a zone: LINK_LOCAL
    hosts   eth0 and eth1 are up without addresses; `ip` adds them
    router  forwards between machines, see `simulations.cluster.network.machines`

A namespace applies to a whole process, so the tests run in a child process.
"""

import fcntl
import os
import socket
import struct
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

from simulations.local.namespace import isolate
from tests import ROOT
from tests.support.loopback_only import OWN_NETWORK
from tests.support.nat import rewrite_source_ports
from tests.support.prerequisites import missing, require_machines, require_namespaces

__all__ = ["LINK_LOCAL", "ip", "run_in_own_network"]

LINK_LOCAL = ("fe80::1", "fe80::2", "fe80::3")
UNABLE = 77
"""Exit code when the system does not allow the namespace."""
_SIOCSIFADDR = 0x8916


def run_in_own_network(kind: str, cases: str, *, within: float) -> None:
    """Run a test file in a namespace. Without one, skip, or fail if INTEROP=required."""
    if kind == "router":
        require_machines()
    else:
        require_namespaces(ipv6=True)  # nearly all of their tests use both families
    command = [sys.executable, "-m", "tests.support.own_network", kind, cases]
    root = ROOT
    done = subprocess.run(
        command, cwd=root, capture_output=True, text=True, timeout=within, check=False
    )
    if done.returncode == UNABLE:
        missing(done.stderr.strip())
    assert done.returncode == 0, f"{done.stdout}{done.stderr}"


def ip(*commands: str) -> None:
    """Run iproute2 commands in the current namespace."""
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def _add_interfaces() -> None:
    ip("link add eth0 type veth peer name eth1", "link set eth0 up", "link set eth1 up")


def _renumber_ports() -> None:
    for family in (socket.AF_INET, socket.AF_INET6):
        rewrite_source_ports(family)


def _add_link_local() -> None:
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as handle:
        for ip in LINK_LOCAL:
            packed = socket.inet_pton(socket.AF_INET6, ip)
            request = struct.pack("=16sIi", packed, 64, socket.if_nametoindex("lo"))
            fcntl.ioctl(handle, _SIOCSIFADDR, request)


def _forward() -> None:
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


_KINDS = {
    "empty": lambda: None,
    "nat": _renumber_ports,
    "link": _add_link_local,
    "hosts": _add_interfaces,
    "router": _forward,
}


def main(kind: str, cases: str) -> int:  # noqa: RET503 - at its end it is another program
    """Create the network, then replace this process with pytest."""
    try:
        if not isolate():
            raise OSError("no network namespace can be made")
        _KINDS[kind]()
    except (OSError, subprocess.CalledProcessError) as error:
        sys.stderr.write(f"no network of our own: {error}\n")
        return UNABLE
    os.environ[OWN_NETWORK] = kind
    _become_pytest(cases)


def _become_pytest(cases: str) -> NoReturn:
    """Use a fresh interpreter, because pytest must be the first to import its plugins."""
    arguments = ["-q", "-x", "--durations=5", "-p", "no:cacheprovider", "-p", "no:xdist", cases]
    command = [sys.executable, "-P", "-m", "pytest", *arguments]  # or it rewrites our packages too
    os.execv(command[0], command)  # noqa: S606 - no shell is wanted


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
