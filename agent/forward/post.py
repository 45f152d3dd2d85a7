"""The HTTP client that posts envelopes to servers over persistent connections.

If a firewall silently drops a connection, waiting reads and streams notice within 35 s. An event cannot
be repeated, so it keeps the connection for its whole ``?wait=``.
"""

import asyncio
import socket
import ssl
from functools import lru_cache
from math import inf
from typing import Any
from weakref import WeakSet
lazy from collections.abc import Iterator, Sequence

import aiohttp
from aiohappyeyeballs import start_connection
lazy from aiohappyeyeballs import AddrInfoType
lazy from aiohttp.client_proto import ResponseHandler
lazy from aiohttp.connector import Connection

from agent.forward.post_errors import PostError, PostRefusedError, UnreachedError
from agent.net.dial import NEXT_ADDRESS
from agent.net.posting import TcpPool, new_session, post
from agent.net.tcp_options import (
    drop_unsent_at_close,
    is_silent,
    notice_dead_peer,
    start_probes,
    stop_probes,
)
from agent.net.unreachable import why_unreachable
from agent.tls.verification import server_name
from gossip.errors import GossipError
from gossip.system.zones import LINK_LOCAL
from gossip.wire.address import join_host_port
lazy from agent.tls.contexts import Tls
lazy from gossip.wire.address import Address

__all__ = ["FORWARD_PATH", "Poster"]

FORWARD_PATH = "/v1/internal/forward"
"""The path to which envelopes are posted."""
MAX_ANSWER = 64 * 1024 * 1024
"""Largest answer in bytes. The command line has the same limit."""
MAX_CONNECTIONS = 1024
"""Limit across all servers, without blocking queries. Each request in progress uses one."""
MAX_CONNECTING = 32
"""Connections for blocking queries that are being opened to one server at a time."""
CONNECT_TIMEOUT = 3.0
"""In seconds. It leaves time to try other servers within the usual deadline."""
WATCH_CONNECT_TIMEOUT = 8.0
"""The same for blocking queries. They come in bursts that can fill a server's listen backlog."""
KEEP_ALIVE = 15.0
"""Seconds to keep an idle connection. Servers keep it longer, so we never reuse a connection
that they are about to close."""
PROBE_DELAY = 0.1
"""Seconds from an answer until probes are set up, so that a busy connection seldom pays for that."""
MAX_REFUSAL = 200
"""Bytes of a server's refusal that are quoted in the error message."""
MAX_TARGETS = 256
"""Servers for which the connections being opened are counted."""
_HEADERS = {"Content-Type": "application/octet-stream"}
_ALERT = "_ALERT_"
"""Marks the OpenSSL errors that report an alert from the peer."""


class _ServerPool(TcpPool):
    """Connections that do not deliver an abandoned request later, when it could undo a newer one."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._prepared: WeakSet[ResponseHandler] = WeakSet()  # their sockets have our options

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Connection:
        connection = await super().connect(req, *args, **options)
        protocol = connection.protocol
        if protocol is not None and protocol not in self._prepared:
            self._prepared.add(protocol)
            if sock := _socket_of(protocol):
                self._prepare(sock)
        return connection

    def _prepare(self, sock: socket.socket) -> None:
        drop_unsent_at_close(sock)
        stop_probes(sock)

    def probe(self, host: str, port: int) -> None:
        """Start probes on the newest idle connection to a server. Its next use stops them."""
        for protocol, sock in self._newest_idle(host, port):
            self._prepared.discard(protocol)
            start_probes(sock)

    def is_silent(self, host: str, port: int) -> bool:
        """Whether the answer to one of those probes is overdue."""
        return any(is_silent(sock) for _, sock in self._newest_idle(host, port))

    def _newest_idle(self, host: str, port: int) -> Iterator[tuple[ResponseHandler, socket.socket]]:
        """Yield the connection to a server that became idle last, if there is one."""
        for key, idle in self._conns.items():
            if idle and (key.host, key.port) == (host, port):
                protocol, _ = idle[-1]
                if sock := _socket_of(protocol):
                    yield protocol, sock


class _WaitPool(_ServerPool):
    """The connections for requests that wait at the server, opened a few at a time.

    A connection takes one of the server's ordinary slots until its request arrives. Thousands that
    open at once, as after a server's failure, would keep other requests out.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(**options)
        self._turns = lru_cache(MAX_TARGETS)(lambda _url: asyncio.Semaphore(MAX_CONNECTING))

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Connection:
        async with self._turns(req.url):
            return await super().connect(req, *args, **options)


class _WatchPool(_WaitPool):
    """The same for reads, which are sent again if their connection is dead.

    An event cannot be, so it has to keep its connection through a cut.
    """

    def _prepare(self, sock: socket.socket) -> None:
        super()._prepare(sock)
        notice_dead_peer(sock)


class Poster:
    """The connections of one agent to servers.

    `source` is the IP address to connect from; if it is empty, the system chooses. Its zone, if
    any, is used for all link-local servers.
    """

    def __init__(self, source: str = "") -> None:
        self._source, _, self._zone = source.partition("%")
        self._pools: dict[type[_ServerPool], aiohttp.ClientSession] = {}
        self._probes_due: set[Address] = set()
        self._closed = False

    async def close(self) -> None:
        """Close all connections. Requests in progress fail. Idempotent."""
        self._closed = True
        for pool in self._pools.values():
            await pool.close()

    async def post(
        self,
        address: Address,
        data: bytes,
        tls: Tls | None = None,
        datacenter: str = "",
        *,
        blocks: bool = False,
        repeatable: bool = False,
        patience: float = inf,
    ) -> bytes:
        """Send an envelope to a server and return the response envelope.

        `tls` decides whether TLS is used and how the server is verified. `datacenter` determines
        the name expected in the server's certificate. `blocks` marks a blocking query; the caller
        limits their number. It gets TCP keepalive if it is `repeatable`. `patience` shortens its
        time to connect, down to that of other requests.

        Raises:
            PostError: the request failed; see the subclasses. The text is meant for users.
            GossipError: the poster is closed.
        """
        pool, name, context = self._open(blocks=blocks, repeatable=repeatable), None, None
        if tls is not None and tls.outgoing is not None:
            name, context = server_name(datacenter, tls.domain), tls.outgoing
            if not _is_dns_name(name):  # the datacenter name comes from gossip
                raise UnreachedError("tls: no certificate can name a server of this datacenter")
        request = post(
            pool,
            self._url(address, secure=context is not None),
            data,
            headers=_HEADERS,
            ssl=context or True,
            server_hostname=name,
            timeout=aiohttp.ClientTimeout(sock_connect=_connect_timeout(patience, blocks=blocks)),
        )
        try:
            async with request as response:
                if response.status != 200:
                    text = (await response.content.read(MAX_REFUSAL)).decode("utf-8", "replace")
                    raise PostRefusedError(f"refused with status {response.status}: {text}")
                return await _body(response.content)
        except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
            raise UnreachedError(_reason(error, tls)) from None
        except (aiohttp.ClientError, OSError) as error:
            kind = UnreachedError if _is_alert(error) else PostError
            raise kind(_reason(error, tls)) from None

    def probe(self, address: Address) -> None:
        """Probe a server on the connection that its answer has left idle, until that is reused."""
        if address not in self._probes_due:
            self._probes_due.add(address)
            asyncio.get_running_loop().call_later(PROBE_DELAY, self._start_probes, address)

    def is_silent(self, address: Address) -> bool:
        """Whether a server's machine has stopped answering the probes that `probe` started."""
        if address in self._probes_due:  # it has just answered
            return False
        ip, port = address
        return any(pool.is_silent(self._with_zone(ip), port) for pool in self._open_pools())

    def _start_probes(self, address: Address) -> None:
        self._probes_due.remove(address)
        ip, port = address
        for pool in self._open_pools():
            pool.probe(self._with_zone(ip), port)

    def _open_pools(self) -> Iterator[_ServerPool]:
        for session in self._pools.values():
            if isinstance(session.connector, _ServerPool):  # a closed session has none
                yield session.connector

    async def first_reachable(
        self, addresses: Sequence[Address], *, blocks: bool, patience: float
    ) -> int:
        """Return the index of the first address that accepts a connection. Nothing is sent.

        The next address is dialed beside a silent one, so all share one timeout, that of `post`.

        Raises:
            UnreachedError: none accepted in time.
        """
        targets: list[AddrInfoType] = [
            (_family(ip), socket.SOCK_STREAM, 0, "", (self._with_zone(ip), port))
            for ip, port in addresses
        ]
        indexes: dict[socket.socket, int] = {}

        def new_socket(target: AddrInfoType) -> socket.socket:
            sock = socket.socket(target[0], target[1])
            indexes[sock] = targets.index(target)
            return sock

        sources: list[AddrInfoType] | None = None
        if local := self._local_address:
            sources = [(_family(local[0]), socket.SOCK_STREAM, 0, "", local)]
        try:
            async with asyncio.timeout(_connect_timeout(patience, blocks=blocks)):
                sock = await start_connection(
                    targets,
                    local_addr_infos=sources,
                    happy_eyeballs_delay=NEXT_ADDRESS,
                    socket_factory=new_socket,
                )
        except OSError:  # also a timeout
            raise UnreachedError("no server accepts a connection") from None
        sock.close()
        return indexes[sock]

    @property
    def _local_address(self) -> Address | None:
        # aiohttp cannot bind to a zone. The system picks the address from the target.
        return (self._source, 0) if self._source and not self._zone else None

    def _with_zone(self, ip: str) -> str:
        return f"{ip}%{self._zone}" if self._zone and ip.startswith(LINK_LOCAL) else ip

    def _url(self, address: Address, *, secure: bool) -> str:
        ip, port = address
        host = join_host_port(self._with_zone(ip), port)
        return f"{'https' if secure else 'http'}://{host}{FORWARD_PATH}"

    def _open(self, *, blocks: bool, repeatable: bool) -> aiohttp.ClientSession:
        if self._closed:
            raise GossipError("the agent is stopping")
        kind = _ServerPool
        if blocks:
            kind = _WatchPool if repeatable else _WaitPool
        if kind not in self._pools:
            pool = kind(
                limit=0 if blocks else MAX_CONNECTIONS,
                keepalive_timeout=KEEP_ALIVE,
                local_addr=self._local_address,
            )
            self._pools[kind] = new_session(pool)
        return self._pools[kind]


def _socket_of(protocol: ResponseHandler) -> socket.socket | None:
    return protocol.transport.get_extra_info("socket") if protocol.transport else None


def _connect_timeout(patience: float, *, blocks: bool) -> float:
    if not blocks:
        return CONNECT_TIMEOUT
    return max(min(patience, WATCH_CONNECT_TIMEOUT), CONNECT_TIMEOUT)


def _family(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


async def _body(content: aiohttp.StreamReader) -> bytes:
    data = bytearray()
    while piece := await content.readany():
        data += piece
        if len(data) > MAX_ANSWER:
            raise PostError(f"the answer exceeds the limit of {MAX_ANSWER} bytes")
    return bytes(data)


def _reason(error: Exception, tls: Tls | None) -> str:
    cause = _cause(error)  # unwrap aiohttp's exception
    if isinstance(cause, ssl.SSLError) and tls is not None:
        return f"tls: {_tls_reason(cause, tls)}"
    return why_unreachable(cause) if cause is not None else str(error) or type(error).__name__


def _cause(error: Exception) -> OSError | None:
    found = getattr(error, "os_error", None) or getattr(error, "certificate_error", None)
    if found is None and isinstance(error.__cause__, ssl.SSLError):
        return error.__cause__
    return found


def _tls_reason(error: ssl.SSLError, tls: Tls) -> str:
    """Explain a TLS failure, naming the file or setting to check."""
    reason = error.reason or ""
    if isinstance(error, ssl.SSLCertVerificationError):
        refused = error.verify_message.rstrip(".")
        return f"the server's certificate is refused by {tls.checked_with}: {refused}"
    if reason.endswith("CERTIFICATE_REQUIRED"):
        return "the server demands a certificate: set cert_file and key_file"
    if _ALERT in reason:
        alert = reason.partition(_ALERT)[2].replace("_", " ").lower()
        own = tls.settings.cert_file or "the connection"
        return f"the server refuses {own}: {alert}"
    if reason in {"WRONG_VERSION_NUMBER", "HTTP_REQUEST"}:
        return "the server has no TLS: it needs cert_file and key_file"
    return reason.replace("_", " ").lower() or str(error)


def _is_dns_name(name: str) -> bool:
    parts = name.split(".")
    return len(name) < 254 and name.isascii() and all(0 < len(part) < 64 for part in parts)


def _is_alert(error: Exception) -> bool:
    """Whether the server sent a TLS alert, which it does before reading a request."""
    cause = _cause(error)
    return isinstance(cause, ssl.SSLError) and _ALERT in (cause.reason or "")
