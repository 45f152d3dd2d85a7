"""The UDP and TCP sockets of the DNS interface, and the bounds on their clients."""

import asyncio
import errno
import logging
import socket
from collections import Counter
from contextlib import suppress
from importlib import import_module
from typing import Any

from agent.dns.failure import server_failure
from agent.dns.throttle import PER_ROUND, Throttle
from agent.logs.lines import Value
from agent.net.listeners import listen_tcp, serve
from agent.process.first_use import ReplacedError
from gossip.system.sockets import bound_socket, stop_listening, write_if_open
from gossip.system.tasks import Tasks
lazy from agent.dns.responder import Responder
lazy from agent.dns.sources import Ask
lazy from agent.monitoring.monitor import Monitor

__all__ = ["MAX_CONNECTIONS", "MAX_PENDING", "DnsServer"]

log = logging.getLogger(__name__)

MAX_PENDING = 1024
"""UDP queries that wait for their answer. Further ones are dropped, and their clients retry."""
MAX_CONNECTIONS = 128
"""TCP connections. A further one displaces the one that has been quiet for longest."""
MAX_PIPELINED = 16
"""Queries of one TCP connection that are answered at a time. Further ones are read later."""
MAX_QUERY = 1232
"""Longest query in bytes. The rest is cut off, so a longer one gets FORMERR."""
TCP_TIMEOUT = 10.0
"""Seconds for a TCP client to send its next query, and to get and read an answer."""

_FREE_PORT_ATTEMPTS = 16
_Ancillary = list[tuple[int, int, bytes]]


class DnsServer:
    """Serves DNS for one agent. `ask` answers a request of the HTTP API.

    Attributes:
        stats: counters of queries, answers and connections.
    """

    def __init__(self, monitor: Monitor, ask: Ask) -> None:
        self.stats: Counter[str] = Counter()
        self._monitor, self._agent, self._ask = monitor, monitor.agent, ask
        self._udp: list[socket.socket] = []
        self._tcp: list[asyncio.Server] = []
        # The connection that has been quiet for longest comes first.
        self._connections: dict[asyncio.StreamWriter, asyncio.Task[None]] = {}
        self._pending = 0
        self._responder: Responder | None = None
        self._loading = asyncio.Lock()
        self._has_failed = False
        self._throttle = Throttle()
        self._tasks = Tasks(log)

    async def start(self) -> None:
        """Listen on the configured addresses. One that cannot be bound only gives a warning."""
        config, bound = self._agent.config, self._monitor.dns_addresses
        v6_only = any(":" not in ip for ip in config.dns_binds)
        for ip in config.dns_binds:
            try:
                udp, tcp = _bind(ip, bound[0][1] if bound else config.ports.dns, v6_only=v6_only)
            except OSError as error:
                log.warning(
                    "no DNS is served at this address; -dns-port chooses another port, or -1 none"
                    " error=%s",
                    Value(error.strerror or error),
                )
                continue
            bound.append((ip, udp.getsockname()[1]))
            self._udp.append(udp)
            asyncio.get_running_loop().add_reader(udp, self._receive, udp)
            self._tcp.append(await serve(self._make_protocol, tcp))
            self._monitor.connections["dns"] = lambda: self.stats

    async def close(self) -> None:
        """Close the sockets and drop the pending queries. Idempotent."""
        for udp in self._udp:
            asyncio.get_running_loop().remove_reader(udp)
        for server in self._tcp:
            await stop_listening(server)
        await self._tasks.cancel()
        for writer in self._connections:
            writer.transport.abort()  # its task had not begun
        for udp in self._udp:
            udp.close()
        self._udp, self._tcp, self._connections = [], [], {}

    def _receive(self, udp: socket.socket) -> None:
        for _ in range(PER_ROUND):
            try:
                query, arrival, _, client = udp.recvmsg(MAX_QUERY, 64)
            except OSError:
                return
            if self._pending >= MAX_PENDING:
                self.stats["dropped"] += 1
                continue
            self._pending += 1
            self._tasks.spawn(self._serve_datagram(udp, query, arrival, client))

    async def _serve_datagram(
        self, udp: socket.socket, query: bytes, arrival: _Ancillary, client: Any
    ) -> None:
        try:
            if answer := await self._answer(query, tcp=False):
                udp.sendmsg([answer], _departure(arrival), 0, client)
        except OSError:
            self.stats["dropped"] += 1
        finally:
            self._pending -= 1

    def _make_protocol(self) -> asyncio.StreamReaderProtocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(limit=MAX_QUERY), self._accept)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= min(MAX_CONNECTIONS, self._agent.spare_files.own_share):
            quietest = next(iter(self._connections))
            self._connections.pop(quietest).cancel()
            quietest.transport.abort()
            self.stats["displaced"] += 1
        self._connections[writer] = self._tasks.spawn(self._serve_connection(reader, writer))

    async def _serve_connection(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        writer.transport.set_write_buffer_limits(0)  # so that nothing is left to send at the end
        slots = asyncio.Semaphore(MAX_PIPELINED)
        try:
            # A client that has closed its sending side still gets its answers.
            async with asyncio.TaskGroup() as answers:
                with suppress(OSError, asyncio.IncompleteReadError):
                    while not writer.is_closing():
                        await slots.acquire()
                        async with asyncio.timeout(TCP_TIMEOUT):
                            size = int.from_bytes(await reader.readexactly(2), "big")
                            query = (await reader.readexactly(size))[:MAX_QUERY]
                        self._connections[writer] = self._connections.pop(writer)
                        await self._throttle.wait()
                        task = answers.create_task(self._serve_framed(query, writer))
                        task.add_done_callback(lambda _: slots.release())
        finally:
            self._connections.pop(writer, None)
            writer.transport.abort()

    async def _serve_framed(self, query: bytes, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            async with asyncio.timeout(TCP_TIMEOUT):
                if answer := await self._answer(query, tcp=True):
                    write_if_open(writer, len(answer).to_bytes(2, "big") + answer)
                    await writer.drain()
                    return
        writer.transport.abort()

    async def _answer(self, query: bytes, *, tcp: bool) -> bytes | None:
        try:
            return await (self._responder or await self._load()).respond(query, tcp=tcp)
        except Exception as error:
            self.stats["errors"] += 1
            if not self._has_failed:  # a client could fill the log
                self._has_failed = True
                log.exception("a DNS query failed, further failures are only counted")
            if isinstance(error, ReplacedError):
                return server_failure(query, "upgraded while the agent ran; restart the agent")
            return server_failure(query, "internal error; see the agent's log")

    async def _load(self) -> Responder:
        async with self._loading:  # this also lets the waiting queries continue one per round
            if self._responder is None:
                module = await asyncio.to_thread(import_module, "agent.dns.responder")
                self._responder = module.Responder(
                    self._agent, self._ask, self._tasks, self._throttle, self.stats
                )
            return self._responder


def _bind(ip: str, port: int, *, v6_only: bool) -> tuple[socket.socket, socket.socket]:
    """Return a UDP and a TCP socket on one port. Port 0 picks one that is free for both."""
    attempts = 1 if port else _FREE_PORT_ATTEMPTS
    while True:
        tcp = listen_tcp(ip, port, v6_only=v6_only)
        try:
            udp = bound_socket(socket.SOCK_DGRAM, ip, tcp.getsockname()[1], v6_only=v6_only)
        except OSError as error:
            tcp.close()
            attempts -= 1
            if not attempts or error.errno != errno.EADDRINUSE:
                raise
            continue
        # Resolvers discard an answer that comes from another address than the one they asked.
        if ip == "::":
            udp.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_RECVPKTINFO, 1)
        elif ip == "0.0.0.0":  # noqa: S104 - compared with, not bound to
            udp.setsockopt(socket.IPPROTO_IP, socket.IP_PKTINFO, 1)
        return udp, tcp


def _departure(arrival: _Ancillary) -> _Ancillary:
    """Keep the local address of a datagram, but let the routes choose the IPv4 interface."""
    return [
        (level, kind, bytes(4) + data[4:] if level == socket.IPPROTO_IP else data)
        for level, kind, data in arrival
    ]
