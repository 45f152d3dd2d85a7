"""Cut the network between local agents without privileges: the controller's side.

The controller writes the cuts to a file. Each agent runs under `simulations.local.walled`, which
applies them to that agent's own sockets. So only the traffic between our agents can be cut, and
only completely.

The folder holds ``cuts.json``, and for each cut a file that grows by one byte per dropped packet.
"""

import json
import os
import select
import socket
import sys
import time
from dataclasses import asdict, dataclass
from functools import cache
lazy from collections.abc import Iterable
lazy from pathlib import Path

from gossip.system.paths import exists
from simulations.local.python import python_module

__all__ = ["CUTS_FILE", "Cut", "Walls", "counter_of", "cut_stream", "read_cuts", "system_obstacle"]

CUTS_FILE = "cuts.json"
_IP_MINTTL = 21
"""Linux drops the TCP segments whose TTL is below this socket option."""
_USUAL_TTL, _REJECTED_TTL, _LOWEST_ACCEPTED_TTL, _HIGHEST_TTL = 64, 1, 2, 255
_COARSEST_TIME = 2
"""Seconds by which two times must differ, so that every file system tells them apart."""
_PROBE_SECONDS = 0.05
"""A connection on loopback takes microseconds, so one that takes this long has been cut."""


@dataclass(frozen=True, slots=True)
class Cut:
    """A partition into `nodes`, `to` and all other nodes, or a cut `one_way` from `nodes` to `to`."""

    nodes: frozenset[str]
    to: frozenset[str] = frozenset()
    one_way: bool = False
    udp_only: bool = False
    number: int = 0
    """The key under which its drops are counted."""

    def separates(self, source: str, target: str) -> bool:
        """Whether packets from `source` to `target` are dropped."""
        if self.one_way:
            return source != target and source in self.nodes and target in self.to
        if source in self.nodes or target in self.nodes:
            return (source in self.nodes) != (target in self.nodes)
        return (source in self.to) != (target in self.to)


class Walls:
    """The cuts between some agents. Nothing else may write to `folder`."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.absolute()
        self._ports: dict[int, str] = {}
        self._cuts: list[Cut] = []
        self._version = int(time.time())
        """The file's time of modification, by which the agents notice a change."""

    def admit(self, name: str, ports: Iterable[int]) -> tuple[str, ...]:
        """Announce a node that will listen on `ports`. Return the command that starts its agent."""
        self._ports |= dict.fromkeys(ports, name)
        self._write()
        return (*python_module("simulations.local.walled"), str(self._folder), name)

    def set(self, cuts: Iterable[Cut]) -> None:
        """Replace the cuts. Without any, the network is healed."""
        self._cuts = list(cuts)
        self._write()

    def dropped(self, number: int) -> int:
        """Return how many datagrams, TCP writes and attempts to connect a cut has stopped."""
        counter = counter_of(self._folder, number)
        return counter.stat().st_size if exists(counter) else 0

    def _write(self) -> None:
        self._folder.mkdir(parents=True, exist_ok=True)
        content = {"ports": self._ports, "cuts": [asdict(cut) for cut in self._cuts]}
        new = self._folder / "cuts.new"
        new.write_text(json.dumps(content, default=sorted))
        self._version += _COARSEST_TIME
        os.utime(new, (self._version, self._version))
        new.replace(self._folder / CUTS_FILE)


def read_cuts(folder: Path) -> tuple[dict[int, str], list[Cut]]:
    """Return the node behind each port, and the cuts."""
    content = json.loads((folder / CUTS_FILE).read_text())
    ports = {int(port): name for port, name in content["ports"].items()}
    cuts = [
        Cut(**cut | {"nodes": frozenset(cut["nodes"]), "to": frozenset(cut["to"])})
        for cut in content["cuts"]
    ]
    return ports, cuts


def counter_of(folder: Path, number: int) -> Path:
    """Return the file whose size is the number of a cut's drops."""
    return folder / f"dropped.{number}"


def cut_stream(sock: socket.socket, *, outgoing: bool, incoming: bool) -> None:
    """Cut or repair each direction of a TCP socket. The kernel stalls and retries, as in a real cut.

    To cut `outgoing`, the socket sends with a TTL that its peer rejects. For that, this function
    must have been called on the peer's listener. To cut `incoming`, it demands a TTL that nobody sends.
    """
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, _REJECTED_TTL if outgoing else _USUAL_TTL)
    lowest = _HIGHEST_TTL if incoming else _LOWEST_ACCEPTED_TTL
    sock.setsockopt(socket.IPPROTO_IP, _IP_MINTTL, lowest)


@cache
def system_obstacle() -> str:
    """Say why agents cannot cut their own sockets on this system, or return an empty string.

    It tries, because a sandbox that imitates Linux may accept the socket options and ignore them.
    """
    if sys.platform != "linux":
        return "only Linux lets a process cut its own connections"
    try:
        with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as caller:
            cut_stream(listener, outgoing=False, incoming=False)
            cut_stream(caller, outgoing=True, incoming=False)
            caller.settimeout(0)
            caller.connect_ex(listener.getsockname())
            answer = select.poll()
            answer.register(caller, select.POLLOUT)
            if answer.poll(_PROBE_SECONDS * 1000):
                return "this kernel ignores the socket option IP_MINTTL"
    except OSError as error:
        return f"this kernel refuses the socket option IP_MINTTL ({error})"
    return ""
