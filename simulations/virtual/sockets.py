"""The event loop's methods for names, servers and connections, on simulated sockets."""

import asyncio
import errno
import ipaddress
import socket
from abc import abstractmethod
from typing import Any, NoReturn
from weakref import WeakKeyDictionary
lazy import selectors
lazy from collections.abc import Callable

from simulations.virtual.machine import VirtualMachine, VirtualSocket
lazy from gossip.wire.address import Address
lazy from simulations.virtual.transports import Stream, VirtualServer
lazy from simulations.virtual.wires import Wires

__all__ = ["SocketMethods"]


class SocketMethods(asyncio.SelectorEventLoop):
    """The networking half of `simulations.virtual.VirtualLoop`."""

    wires: Wires
    machines: dict[str, VirtualMachine]

    def __init__(self, selector: selectors.BaseSelector) -> None:
        super().__init__(selector)
        self.dns: dict[str, list[str]] = {}
        """Further host names, each with its machine names or IP addresses. Change it at will."""
        self._dialed: WeakKeyDictionary[socket.socket, Stream] = WeakKeyDictionary()

    @abstractmethod
    def here(self) -> VirtualMachine:
        """Return the current machine."""

    @abstractmethod
    def simulates(self, host: str, port: object = None) -> bool:
        """Whether this name or address is simulated."""

    # Names

    async def getaddrinfo(self, host: Any, port: Any, **_: Any) -> list[Any]:
        """Resolve a name in `dns`, an IP address, a machine name or ``localhost``."""
        name = _text(host or "localhost")
        return [self._address_info(one, port) for one in self.dns.get(name) or [name]]

    def _address_info(self, host: str, port: Any) -> tuple[Any, ...]:
        try:
            ip = str(ipaddress.ip_address(host.partition("%")[0]))
        except ValueError:
            alike = (one for one in self.machines.values() if one.name.lower() == host.lower())
            machine = self.machines.get(host) or next(alike, None)
            if machine is None and host != "localhost":
                raise socket.gaierror(socket.EAI_NONAME, f"no machine is called {host}") from None
            ip = machine.ip if machine else "127.0.0.1"
        if ":" in ip:
            return socket.AF_INET6, socket.SOCK_STREAM, 6, "", (ip, int(port or 0), 0, 0)
        return socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, int(port or 0))

    async def _resolve(self, host: Any, port: Any) -> Address:
        ip, number = (await self.getaddrinfo(host, port))[0][4][:2]
        return ip, number

    # Servers

    async def _bind(
        self, kind: socket.SocketKind, sock: Any, host: Any, port: Any
    ) -> VirtualSocket:
        if sock is None:
            if isinstance(host, list | tuple):
                if len(host) > 1:
                    _refuse("a server has one address, not several")
                host = host[0]
            sock = self.here().bind(kind, *await self._resolve(host or "0.0.0.0", port))  # noqa: S104
        if not isinstance(sock, VirtualSocket):
            _refuse("the loop takes addresses to bind, not real sockets")
        return sock

    async def create_datagram_endpoint(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.DatagramProtocol],
        local_addr: tuple[str, int] | None = None,
        remote_addr: tuple[str, int] | None = None,
        *,
        sock: Any = None,
        **_: Any,
    ) -> tuple[asyncio.DatagramTransport, asyncio.DatagramProtocol]:
        """A socket for datagrams on the present machine."""
        peer = await self._resolve(*remote_addr[:2]) if remote_addr else None
        bound = await self._bind(socket.SOCK_DGRAM, sock, *(local_addr or ("", 0))[:2])
        protocol = protocol_factory()
        return self.wires.open_datagrams(bound, protocol, peer), protocol

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: Any = None,
        port: int | None = None,
        *,
        sock: Any = None,
        ssl: Any = None,
        **_: Any,
    ) -> VirtualServer:
        """Accept connections on the present machine."""
        if ssl:
            _refuse(_NO_TLS)
        bound = await self._bind(socket.SOCK_STREAM, sock, host, port)
        return self.wires.listen(bound, protocol_factory)

    # Connections

    async def create_connection(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str | None = None,
        port: int | None = None,
        *,
        sock: socket.socket | None = None,
        ssl: Any = None,
        **_: Any,
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Connect from the present machine, or take over a connection of `sock_connect`."""
        stream = None
        if sock is not None:
            stream = self._dialed.pop(sock, None)
            sock.close()  # the caller has handed it over
        if ssl:
            if stream is not None:
                stream.abort()
            _refuse(_NO_TLS)
        if stream is None:
            if host is None or port is None:
                _refuse("the loop connects to simulated servers, not real sockets")
            stream = await self._dial(await self._resolve(host, port))
        protocol = protocol_factory()
        stream.begin(protocol)
        return stream, protocol

    async def _dial(self, address: Address) -> Stream:
        try:
            return await self.wires.connect(self.here(), address)
        except ConnectionRefusedError as error:  # libraries expect an error number
            raise ConnectionRefusedError(errno.ECONNREFUSED, str(error)) from None

    async def sock_connect(self, sock: socket.socket, address: Any) -> None:
        """Connect a socket, as aiohttp does before it passes it to `create_connection`.

        For a simulated address, the real socket stays unconnected and stands for the connection.
        """
        if sock.type == socket.SOCK_STREAM and sock.family in {socket.AF_INET, socket.AF_INET6}:
            target = self.wires.destination(self.here(), await self._resolve(*address[:2]))
            if self.simulates(*target):
                self._dialed[sock] = await self._dial(target)
                return
        await super().sock_connect(sock, address)

    def _real(self, sock: socket.socket | VirtualSocket) -> socket.socket:
        if isinstance(sock, VirtualSocket) or sock in self._dialed:
            _refuse("a simulated connection needs a transport, as from asyncio.open_connection")
        return sock

    async def sock_recv(self, sock: socket.socket, nbytes: int) -> bytes:
        """Receive from a real socket."""
        return await super().sock_recv(self._real(sock), nbytes)

    async def sock_recv_into(self, sock: socket.socket, buf: Any) -> int:
        """Receive from a real socket."""
        return await super().sock_recv_into(self._real(sock), buf)

    async def sock_sendall(self, sock: socket.socket, data: Any) -> None:
        """Send on a real socket."""
        await super().sock_sendall(self._real(sock), data)

    async def sendfile(self, *_: Any, **__: Any) -> int:
        """Raise NotImplementedError, on which aiohttp writes the file itself."""
        _refuse("sendfile is not simulated")

    async def start_tls(self, *_: Any, **__: Any) -> asyncio.Transport:
        """Raise NotImplementedError."""
        _refuse(_NO_TLS)


_NO_TLS = "TLS is not simulated"


def _text(host: object) -> str:
    return host.decode() if isinstance(host, bytes) else str(host)


def _refuse(limit: str) -> NoReturn:
    raise NotImplementedError(f'in virtual time, {limit}; kind="processes" has no such limit')
