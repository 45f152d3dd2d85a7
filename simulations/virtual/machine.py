"""A simulated machine for the virtual loop: clock, randomness, sockets and faults."""

from __future__ import annotations

import errno
import socket
from typing import TYPE_CHECKING, Any, cast

from gossip.system.machine import Machine
from gossip.system.worker import Worker
from gossip.wire.address import normal_ip
from simulations.world.disk import EPOCH

if TYPE_CHECKING:
    import asyncio
    import random
    from collections.abc import Callable

    from gossip.wire.address import Address
    from simulations.virtual.loop import VirtualLoop, _Call
    from simulations.world.host import Host

__all__ = ["VirtualMachine", "VirtualSocket"]

WILDCARDS = {"0.0.0.0", "::", ""}  # noqa: S104 - compared, not bound
FIRST_EPHEMERAL = 32768
NO_FILE = 2**30


class VirtualSocket:
    """A fake bound socket with the interface that asyncio-dgram needs."""

    def __init__(self, machine: VirtualMachine, kind: socket.SocketKind, address: Address) -> None:
        self.machine = machine
        self.address = address
        self.type = kind
        self.family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET

    def fileno(self) -> int:
        """Return a descriptor that no real file has."""
        return NO_FILE

    def getsockname(self) -> tuple[Any, ...]:
        """The bound address, in the form of its family."""
        return self.address if self.family == socket.AF_INET else (*self.address, 0, 0)

    def setsockopt(self, *_: object) -> None:
        """Ignore socket options."""

    def listen(self, _backlog: int) -> None:
        """Do nothing. The accept queue is not simulated."""

    def close(self) -> None:
        """Give the port back."""
        self.machine.release(self)


class _Worker(Worker):
    """Runs jobs on the loop instead of in a thread."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop

    def submit(self, work: Callable[[], None], done: Callable[[OSError | None], object]) -> None:
        """Schedule `work`, then call `done` with its OSError or None."""
        self._loop.call_soon(self._do, work, done)

    def _do(self, work: Callable[[], None], done: Callable[[OSError | None], object]) -> None:
        try:
            work()
        except OSError as error:
            done(error)
        else:
            done(None)

    def end(self, last: Callable[[], None]) -> None:
        """Run the final job."""
        last()


class VirtualMachine(Machine):
    """One simulated machine.

    Attributes:
        name: usually the name of the member that runs on it.
        ip: the address used for wildcard binds.
        paused: callbacks and incoming traffic are deferred.
        down: outgoing data is dropped.
        loss_in, loss_out, delay: faults of the network interface.
        parked: the deferred callbacks.
    """

    def __init__(self, loop: VirtualLoop, name: str, ip: str, rng: random.Random) -> None:
        self._loop = loop
        self._rng = rng
        self.name = name
        self.ip = ip
        self.paused = False
        self.down = False
        self.loss_in = 0.0
        self.loss_out = 0.0
        self.delay = 0.0
        self.parked: list[_Call] = []
        self.sockets: dict[VirtualSocket, None] = {}

    def __repr__(self) -> str:
        return f"<VirtualMachine {self.name} {self.ip}>"

    @property
    def as_host(self) -> Host:
        """This machine typed as a `Host`. It has the attributes that `Network` reads."""
        return cast("Host", self)

    # The Machine interface

    def clock(self) -> float:
        """The loop's time."""
        return self._loop.time()

    def wall(self) -> float:
        """The Unix time in a world that began at `EPOCH`."""
        return EPOCH + self._loop.time()

    def dice(self) -> random.Random:
        """Return the machine's seeded random generator."""
        return self._rng

    def nonce(self) -> bytes:
        """Twelve bytes that follow from the seed."""
        return self._rng.randbytes(12)

    def bind(self, kind: socket.SocketKind, ip: str, port: int) -> socket.socket:
        """A socket on the simulated network; port 0 chooses a free one.

        Raises:
            OSError: the address is taken.
        """
        wires = self._loop.wires
        host = self.ip if ip in WILDCARDS else ip.partition("%")[0]
        if port == 0:
            port = next((p for p in range(FIRST_EPHEMERAL, 65536) if wires.is_free((host, p))), 0)
        if not wires.is_free((host, port), kind):
            raise OSError(errno.EADDRINUSE, f"{host}:{port}: Address already in use")
        sock = VirtualSocket(self, kind, (host, port))
        self.sockets[sock] = None
        wires.bound[kind, sock.address] = sock
        return cast("socket.socket", sock)

    async def connect(
        self, ip: str, port: int
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection from this machine."""
        return await self._loop.wires.open_connection(self, (ip.partition("%")[0], port))

    def worker(self, name: str) -> Worker:
        """Return a worker that runs on the loop, since threads ignore virtual time."""
        del name
        return _Worker(self._loop)

    def own_ip(self, bind: str) -> str:
        """Return the bind address, or the machine's address for a wildcard."""
        return self.ip if bind in WILDCARDS else normal_ip(bind)

    def watch_network(self) -> None:
        """Watch nothing, because the address never changes."""

    def release(self, sock: VirtualSocket) -> None:
        """Unbind a closed socket."""
        self.sockets.pop(sock, None)
        if self._loop.wires.bound.get((sock.type, sock.address)) is sock:
            del self._loop.wires.bound[sock.type, sock.address]

    def source_ip(self) -> str:
        """Return the source address for outgoing connections."""
        return next((sock.address[0] for sock in self.sockets), self.ip)

    # Faults

    def pause(self) -> None:
        """Defer the machine's callbacks until `resume`."""
        self.paused = True

    def resume(self) -> None:
        """Resume the machine and run its deferred callbacks."""
        if self.paused:
            self.paused = False
            self._loop.unpark(self)
