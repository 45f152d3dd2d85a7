"""Pings an agent's gossip port from a process of its own, which a load generator cannot delay."""

import contextlib
import multiprocessing
import signal
import socket
import time
from typing import NamedTuple
lazy from multiprocessing.connection import Connection

from gossip.wire.messages import Ping
from simulations.local.usage import cpu_seconds
lazy from simulations.local.agent import LocalAgent

__all__ = ["Pauses", "Pinger"]

INTERVAL = 0.01
"""Seconds from an ack to the next ping."""
PATIENCE = 0.05
"""Seconds between checks whether the port is still open, while an ack is missing."""


class Pauses(NamedTuple):
    """What the pings of one measurement showed, in seconds.

    Attributes:
        ack: the longest time from a ping until its ack, or until the port was found closed.
        busy: the most CPU time that the agent used in such a time.
        cpu: the CPU time that the agent used in all, also for the pings.
    """

    ack: float
    busy: float
    cpu: float


class Pinger:
    """The pinging process. It measures one agent at a time, whose gossip must not be encrypted."""

    def __init__(self) -> None:
        context = multiprocessing.get_context("spawn")
        self._pipe, theirs = context.Pipe()
        self._process = context.Process(target=_serve, args=(theirs,), daemon=True)
        self._process.start()
        theirs.close()

    def start(self, agent: LocalAgent) -> None:
        """Start pinging, and block until the first ack. Raise `RuntimeError` if none comes."""
        self._pipe.send((agent.gossip, agent.process.pid))
        self._receive()

    def stop(self) -> Pauses:
        """Stop pinging, and block until the last ping has its ack."""
        self._pipe.send(None)
        return Pauses(*self._receive())

    def close(self) -> None:
        """End the process."""
        self._process.kill()
        self._process.join()
        self._pipe.close()

    def _receive(self) -> tuple[float, ...]:
        with contextlib.suppress(EOFError):
            if self._pipe.poll(60):
                return tuple(self._pipe.recv())
        raise RuntimeError("the agent does not answer pings")


def _serve(pipe: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent ends this process
    while True:
        address, pid = pipe.recv()
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.connect(address)
            sock.settimeout(PATIENCE)
            if not _ping(sock):
                return
            pipe.send(())
            first = last = cpu_seconds(pid)
            ack, busy, is_open = 0.0, 0.0, True
            while is_open and not pipe.poll(INTERVAL):
                sent, before = time.perf_counter(), _cpu(pid, last)
                is_open = _ping(sock)
                ack, last = max(ack, time.perf_counter() - sent), _cpu(pid, before)
                busy = max(busy, last - before)
        pipe.recv()
        pipe.send((ack, busy, last - first))


def _ping(sock: socket.socket) -> bool:
    """Send a ping and wait for its ack. Return False if the port is closed."""
    try:
        sock.send(Ping(1, "").encode())
        while True:
            with contextlib.suppress(TimeoutError):
                return bool(sock.recv(2048))
            sock.send(b"")  # an open port ignores this, and a closed one refuses it
    except ConnectionRefusedError:
        return False


def _cpu(pid: int, otherwise: float) -> float:
    try:
        return cpu_seconds(pid)
    except OSError:  # the process has ended
        return otherwise
