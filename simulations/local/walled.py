"""Run an agent that applies the cuts of `simulations.local.walls` to its own sockets.

``python -m simulations.local.walled FOLDER NAME AGENT-ARGUMENTS``

A peer is known by the port on which it listens. The sender drops a datagram. A TCP connection is
cut in both directions by the end that opened it, because only that end knows its peer.

The hooks are on `socket.socket`, so a socket that is opened in C escapes them. That is why the agent
runs without uvloop.
"""

import runpy
import signal
import socket
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import Any
from weakref import WeakKeyDictionary
lazy from collections.abc import Callable, Iterable

from simulations.local.walls import CUTS_FILE, counter_of, cut_stream, read_cuts
lazy from simulations.local.walls import Cut

FOLLOW_INTERVAL = 0.05
"""Seconds for which a silent connection may still receive after a cut, or stay cut after a repair."""


class Wall:
    """The cuts as they concern one agent. The agent's threads and `follow` share it."""

    def __init__(self, folder: Path, name: str) -> None:
        self._folder = folder
        self._file = folder / CUTS_FILE
        self._name = name
        self._version = 0
        self._ports: dict[int, str] = {}
        self._cuts: list[Cut] = []
        self._opened = WeakKeyDictionary[socket.socket, int]()
        """The peer's port, for each connection that this agent has opened."""
        self._lingering: list[socket.socket] = []
        """Copies of the connections that were closed while cut. No new one opens during a cut."""
        self._lock = threading.RLock()

    def follow(self) -> None:
        """Keep the open connections up to date while the agent sends nothing. Never returns."""
        while True:
            time.sleep(FOLLOW_INTERVAL)
            self._refresh()

    def drops_datagram(self, port: int) -> bool:
        """Decide on a datagram to `port`, and count it if it is dropped."""
        with self._lock:
            self._refresh()
            peer = self._ports.get(port)
            cuts = [cut for cut in self._cuts if peer and cut.separates(self._name, peer)]
        self._count(cuts)
        return bool(cuts)

    def before_connect(self, sock: socket.socket, port: int) -> None:
        """Put a new connection under the cuts."""
        with self._lock:
            self._refresh()
            self._opened[sock] = port
            self._apply(sock, port)
            self._count(self._stream_cuts(port))

    def before_send(self, sock: socket.socket) -> None:
        """Make sure that no data overtakes a new cut."""
        with self._lock:
            if sock in self._opened:
                self._refresh()
                self._count(self._stream_cuts(self._opened[sock]))

    def before_close(self, sock: socket.socket) -> None:
        """Keep a copy of a cut connection. Its last data could otherwise never be let through."""
        with self._lock:
            port = self._opened.pop(sock, None)
            if port is not None and self._stream_cuts(port) and _is_connected(sock):
                copy = sock.dup()
                self._opened[copy] = port
                self._lingering.append(copy)

    def _refresh(self) -> None:
        with self._lock, suppress(FileNotFoundError):  # the run is over
            version = self._file.stat().st_mtime_ns
            if version == self._version:
                return
            self._ports, self._cuts = read_cuts(self._folder)
            self._version = version
            for sock, port in list(self._opened.items()):
                if sock.fileno() >= 0:  # it may have been detached
                    self._apply(sock, port)
            for copy in list(self._lingering):
                if not self._stream_cuts(self._opened[copy]):
                    self._lingering.remove(copy)
                    copy.close()

    def _stream_cuts(self, port: int) -> list[Cut]:
        """Return the cuts of either direction of a connection to `port`."""
        if (peer := self._ports.get(port)) is None:
            return []
        return [
            cut
            for cut in self._cuts
            if not cut.udp_only
            and (cut.separates(self._name, peer) or cut.separates(peer, self._name))
        ]

    def _apply(self, sock: socket.socket, port: int) -> None:
        cuts = self._stream_cuts(port)
        outgoing = any(cut.separates(self._name, self._ports[port]) for cut in cuts)
        incoming = any(cut.separates(self._ports[port], self._name) for cut in cuts)
        # Where nothing listens, nothing rejects the TTL, and the kernel's refusal would come back.
        if outgoing and not _is_connected(sock):
            incoming = True
        cut_stream(sock, outgoing=outgoing, incoming=incoming)

    def _count(self, cuts: Iterable[Cut]) -> None:
        for cut in cuts:
            # A lost count must not disturb the agent. It can only make the cut look ineffective.
            with suppress(OSError), counter_of(self._folder, cut.number).open("ab") as counter:
                counter.write(b".")


def _is_connected(sock: socket.socket) -> bool:
    try:
        sock.getpeername()
    except OSError:
        return False
    return True


def _is_tcp(sock: socket.socket) -> bool:
    return sock.family == socket.AF_INET and sock.type == socket.SOCK_STREAM


def hook_sockets(wall: Wall) -> None:
    """Put every Python socket of this process behind `wall`."""

    def connect(sock: socket.socket, address: Any) -> None:
        if _is_tcp(sock):
            wall.before_connect(sock, address[1])

    def listen(sock: socket.socket, *_backlog: int) -> None:
        if _is_tcp(sock):  # the connections that it accepts inherit the options
            cut_stream(sock, outgoing=False, incoming=False)

    def send(sock: socket.socket, *_arguments: Any) -> None:
        wall.before_send(sock)

    plain_sendto = socket.socket.sendto

    def sendto(sock: socket.socket, data: Any, *arguments: Any) -> int:
        address = arguments[-1]
        if sock.family == socket.AF_INET and wall.drops_datagram(address[1]):
            return len(data)
        return plain_sendto(sock, data, *arguments)

    _call_before("connect", connect)
    _call_before("connect_ex", connect)
    _call_before("listen", listen)
    _call_before("send", send)
    _call_before("sendmsg", send)
    _call_before("close", wall.before_close)
    socket.socket.sendto = sendto  # type: ignore[assignment, method-assign]


def _call_before(method: str, hook: Callable[..., None]) -> None:
    plain = getattr(socket.socket, method)

    def hooked(sock: socket.socket, *arguments: Any) -> Any:
        hook(sock, *arguments)
        return plain(sock, *arguments)

    setattr(socket.socket, method, hooked)


def main() -> None:
    """Run the agent."""
    folder, name, *arguments = sys.argv[1:]
    wall = Wall(Path(folder), name)
    hook_sockets(wall)
    # The thread inherits the mask, so every signal goes to the agent's own threads.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    threading.Thread(target=wall.follow, name="wall", daemon=True).start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    sys.modules["uvloop"] = None  # type: ignore[assignment]  # its import now fails
    sys.argv = ["agent", *arguments]
    runpy.run_module("agent", run_name="__main__", alter_sys=True)


if __name__ == "__main__":
    main()
