"""Route datagrams and connections between the machines of a virtual loop.

`simulations.world.network` decides whether and when each datagram arrives.
"""

import asyncio
import socket
from contextvars import copy_context
from typing import Any
lazy from collections.abc import Callable

from gossip.system.dialing import PortClosedError
from gossip.wire.address import join_host_port
from simulations.virtual.transports import Stream, VirtualServer
lazy from gossip.wire.address import Address
lazy from simulations.virtual.loop import VirtualLoop
lazy from simulations.virtual.machine import VirtualMachine, VirtualSocket

__all__ = ["Wires"]

MAX_BACKLOG = 256
"""Packets buffered for a paused machine. Further packets are dropped."""


class Wires:
    """The bound sockets of one loop, and the traffic between them."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self.bound: dict[tuple[socket.SocketKind, Address], VirtualSocket] = {}
        self.used: set[Address] = set()
        """Every address that was ever bound. It stays simulated while its server is down."""
        self.aliases: dict[tuple[socket.SocketKind, Address], Address] = {}
        """The addresses of a fixture's real sockets, each with that of its simulated twin."""
        self._datagrams: dict[Address, _Datagrams] = {}
        self._servers: dict[Address, VirtualServer] = {}
        self._next_port = 49152

    def is_free(self, address: Address, kind: socket.SocketKind | None = None) -> bool:
        """Return whether an address is unbound for `kind`, or for both UDP and TCP."""
        kinds = (socket.SOCK_DGRAM, socket.SOCK_STREAM) if kind is None else (kind,)
        return not any((kind, address) in self.bound for kind in kinds)

    def disconnect(self, machine: VirtualMachine) -> None:
        """Close the connections and sockets of a machine that is being killed."""
        for stream in list(machine.streams):
            stream.kill()
        for sock in list(machine.sockets):
            owners = self._servers if sock.type == socket.SOCK_STREAM else self._datagrams
            owners.get(sock.address, sock).close()

    # Datagrams

    def open_datagrams(
        self, sock: VirtualSocket, protocol: asyncio.DatagramProtocol, peer: Address | None
    ) -> asyncio.DatagramTransport:
        """Attach a protocol to a bound UDP socket. `peer` is its default destination."""
        transport = self._datagrams[sock.address] = _Datagrams(self._loop, sock, protocol, peer)
        protocol.connection_made(transport)
        return transport

    def close_datagrams(self, transport: _Datagrams) -> None:
        """Unregister a closed socket. Packets in flight to it are lost."""
        if self._datagrams.get(transport.sock.address) is transport:
            del self._datagrams[transport.sock.address]

    def send(self, sock: VirtualSocket, data: bytes, address: Address) -> None:
        """Send a datagram, subject to delay, loss and duplication."""
        if address not in self._datagrams:
            address = self._look_up(*address)
        loop, target, source = self._loop, self._datagrams.get(address), sock.machine
        if source.down:
            return
        there = target.sock.machine if target is not None else None
        if there is None:
            loop.trace.add(loop.time(), "packet", source.name, join_host_port(*address), data)
            return
        delays = loop.network.arrivals(source.as_host, there.as_host)
        kind = "packet" if delays else "dropped"
        loop.trace.add(loop.time(), kind, source.name, there.name, data)
        for delay in delays:
            loop.call_on_arrival(delay, self._arrive, address, data, sock.address)

    def _look_up(self, host: str, port: int) -> Address:
        """Return the address for which a machine's name, ``localhost`` or an alias stands."""
        if machine := self._loop.machines.get(host):
            return machine.ip, port
        address = "127.0.0.1" if host == "localhost" else host, port
        return self.aliases.get((socket.SOCK_DGRAM, address), address)

    def _arrive(self, address: Address, data: bytes, source: Address) -> None:
        target = self._datagrams.get(address)
        if target is not None:
            target.arrived(data, source)

    # Connections

    def listen(self, sock: VirtualSocket, factory: Callable[[], asyncio.Protocol]) -> VirtualServer:
        """Accept connections to a bound socket."""
        server = self._servers[sock.address] = VirtualServer(self._loop, sock, factory)
        return server

    def stop_listening(self, server: VirtualServer) -> None:
        """Refuse connections to a socket from now on."""
        if self.is_listening(server):
            del self._servers[server.sock.address]

    def is_listening(self, server: VirtualServer) -> bool:
        """Whether connections are accepted there."""
        return self._servers.get(server.sock.address) is server

    async def open_connection(
        self, machine: VirtualMachine, address: Address
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """As ``asyncio.open_connection``, from a machine."""
        reader = asyncio.StreamReader(loop=self._loop)
        protocol = asyncio.StreamReaderProtocol(reader, loop=self._loop)
        transport = await self.connect(machine, address)
        transport.begin(protocol)
        return reader, asyncio.StreamWriter(transport, protocol, reader, self._loop)

    def destination(self, machine: VirtualMachine, address: Address) -> Address:
        """Return the server's address for an alias, or for loopback if that means the machine's own."""
        own = machine.ip, address[1]
        local = address[0] == "127.0.0.1" and address not in self._servers and own in self.used
        return own if local else self.aliases.get((socket.SOCK_STREAM, address), address)

    async def connect(self, machine: VirtualMachine, address: Address) -> Stream:
        """Open a connection; returns when the other machine has accepted it. Call `begin` on it.

        Raises:
            ConnectionRefusedError: nobody listens there.
        """
        if machine.down:  # the kill cancels the caller meanwhile
            await asyncio.sleep(1)
        dialed, address = address, self.destination(machine, address)
        owner = self._owner(address, machine)
        # A fixture's connection to its own server must look like one over the real loopback.
        is_loopback = owner is machine and (socket.SOCK_STREAM, dialed) in self.aliases
        loopback = "::1" if ":" in dialed[0] else "127.0.0.1"
        source = loopback if is_loopback else machine.source_ip()
        self._next_port = self._next_port + 1 if self._next_port < 65535 else 49152
        near = Stream(self._loop, machine, (source, self._next_port), address)
        accepted: asyncio.Future[None] = self._loop.create_future()
        if owner is None:  # a router reports the host as unreachable
            await asyncio.sleep(self._loop.network.weather.latency)
            raise ConnectionRefusedError(f"no route to {address[0]}:{address[1]}")
        far = Stream(self._loop, owner, address, near.address)
        near.peer, far.peer = far, near
        near.in_pieces = far.in_pieces = not is_loopback
        near.established = accepted
        machine.streams[near] = None

        def answered(*, refused: bool) -> None:
            if accepted.done():
                return
            if refused:
                machine.streams.pop(near, None)
                accepted.set_exception(PortClosedError(f"{address[0]}:{address[1]} refused"))
            else:
                accepted.set_result(None)

        def reached() -> None:  # the kernel accepts even if the process is paused
            server = self._servers.get(address)
            far.carry(lambda: answered(refused=server is None))
            if server is not None:
                far.machine, far.context = server.sock.machine, server.context.copy()
                far.machine.streams[far] = None
                self._loop.call_soon(server.accept, far, context=far.context)

        near.carry(reached)
        try:
            await accepted
        except asyncio.CancelledError:
            near.abort()
            raise
        return near

    def _owner(self, address: Address, dialer: VirtualMachine) -> VirtualMachine | None:
        """Return the machine that owns an address, even if the port is closed."""
        server = self._servers.get(address)
        if server is not None:
            return server.sock.machine
        for machine in self._loop.machines.values():
            if machine.ip == address[0]:
                return machine
        return dialer if address[0].startswith("127.") else None


class _Datagrams(asyncio.DatagramTransport):
    """The transport of one bound datagram socket."""

    def __init__(
        self,
        loop: VirtualLoop,
        sock: VirtualSocket,
        protocol: asyncio.DatagramProtocol,
        peer: Address | None,
    ) -> None:
        super().__init__({"sockname": sock.getsockname(), "peername": peer, "socket": sock})
        self._peer = peer
        self._loop = loop
        self._context = copy_context()
        self._protocol = protocol
        self._closing = False
        self._waiting = 0
        self.sock = sock

    def sendto(self, data: Any, addr: Any = None) -> None:
        """Send one datagram."""
        addr = addr or self._peer
        if not self._closing:
            self._loop.wires.send(self.sock, bytes(data), (addr[0], addr[1]))

    def arrived(self, data: bytes, source: Address) -> None:
        """Deliver a datagram as soon as the machine runs."""
        if self._waiting >= MAX_BACKLOG and self.sock.machine.paused:
            self._loop.covered["packets_overflowed"] += 1
            return
        self._waiting += 1
        self._loop.call_soon(self._read, data, source, context=self._context)

    def _read(self, data: bytes, source: Address) -> None:
        self._waiting -= 1
        if not self._closing:
            self._protocol.datagram_received(data, source)

    def close(self) -> None:
        """Close the socket."""
        if not self._closing:
            self._closing = True
            self._loop.wires.close_datagrams(self)
            self.sock.close()
            self._loop.call_soon(self._protocol.connection_lost, None)

    abort = close

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Ignore the limits, which anyio sets. Nothing is buffered."""

    def is_closing(self) -> bool:
        """Whether it was closed."""
        return self._closing
