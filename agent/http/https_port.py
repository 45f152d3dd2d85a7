"""The HTTPS port of the HTTP interface. Only an agent with ``ports.https`` imports this.

    transport --> gate --> _PacedTls --> aiohttp --> dispatcher

The gate and the dispatcher are those of plain HTTP, so both ports share routes, guards and limits.
"""

import logging
from functools import partial
lazy import asyncio
lazy import socket
lazy import ssl
lazy from collections.abc import Callable, Iterator

from agent.config.tls_rules import https_address_obstacle
from agent.http.gate import client_of
from agent.http.handshakes import Handshakes
from agent.http.tls_layer import HANDSHAKE, TlsLayer
from agent.logs.lines import Value
from agent.net.listeners import listen_tcp
lazy from agent.http.gate import Gate
lazy from agent.monitoring.monitor import Monitor
lazy from agent.tls.https import HttpsCertificates

__all__ = ["HttpsPort"]

log = logging.getLogger(__name__)

_NOT_TLS = b"Client sent an HTTP request to an HTTPS server.\n"  # Go's words, which clients know
_BAD_REQUEST = (
    b"HTTP/1.1 400 Bad Request\r\n"
    b"Content-Type: text/plain; charset=utf-8\r\n"
    b"X-Content-Type-Options: nosniff\r\n"
    b"Connection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(_NOT_TLS), _NOT_TLS)
)


class HttpsPort:
    """Binds the HTTPS addresses. An instance is the protocol factory of their sockets."""

    def __init__(self, monitor: Monitor, certificates: HttpsCertificates, gate: Gate) -> None:
        self._monitor = monitor
        self._certificates = certificates
        self._gate = gate
        self._in_use = certificates.current
        self._handshakes = Handshakes()
        self._bound: set[str] = set()

    def __call__(self) -> asyncio.Protocol:
        """Make the protocol of a connection that was just accepted."""
        return self._gate(self._make_tls)

    def _make_tls(self) -> asyncio.Protocol:
        assert self._in_use is not None  # noqa: S101 - nothing is bound without one
        return _PacedTls(self._in_use.context, self._gate.make_protocol, self._handshakes)

    @property
    def names(self) -> frozenset[str]:
        """The names and addresses in the certificate."""
        return self._in_use.names if self._in_use else frozenset()

    def follow_certificate(self) -> None:
        """Use the current certificate. If it admits fewer clients, have all verified again."""
        earlier = self._in_use
        self._in_use = self._certificates.current
        if earlier and self._in_use and not self._in_use.admits_clients_of(earlier):
            self._gate.dismiss_https()

    def bind_missing(self) -> Iterator[socket.socket]:
        """Yield a listening socket for each address that has none yet.

        Problems only cause warnings, because the agent can run without HTTPS.
        """
        config = self._monitor.agent.config
        addresses = self._monitor.https_addresses
        self._monitor.https_warnings.clear()
        self.follow_certificate()
        obstacle = https_address_obstacle(config)
        if obstacle or self._in_use is None:
            self._warn(obstacle or self._certificates.problem)
            return
        v6_only = any(":" not in ip for ip in config.https_binds)
        for ip in config.https_binds:
            if ip in self._bound:
                continue
            port = addresses[0][1] if addresses else config.ports.https  # which may be 0
            try:
                sock = listen_tcp(ip, port, v6_only=v6_only)
            except OSError as error:
                self._warn(f"cannot bind ports.https: {error.strerror or error}")
                continue
            self._bound.add(ip)
            addresses.append(sock.getsockname()[:2])
            log.info("HTTPS listens address=%s port=%d", *addresses[-1])
            yield sock

    def _warn(self, reason: str) -> None:
        self._monitor.https_warnings.append(f"HTTPS is not served: {reason}")
        log.warning("HTTPS is not served: %s", reason)


class _PacedTls(TlsLayer):
    """A TLS connection whose handshake waits for its turn."""

    def __init__(
        self,
        context: ssl.SSLContext,
        make_protocol: Callable[[], asyncio.Protocol],
        handshakes: Handshakes,
    ) -> None:
        super().__init__(context, make_protocol, self._log_refusal)
        self._handshakes = handshakes
        self._reads = 0  # during the handshake

    def data_received(self, data: bytes) -> None:
        if self._inner is not None or self._failed:
            super().data_received(data)
            return
        self._reads += 1
        if self._reads == 1 and not self._admit(data[0]):
            return
        # The second read usually completes a handshake. Behind a long queue of new ones it would
        # time out, and waste the work. Later reads wait again, so that dripping bytes gains nothing.
        self._handshakes.run(self._transport, partial(self._step, data), first=self._reads == 2)

    def _admit(self, first_byte: int) -> bool:
        if first_byte != HANDSHAKE:
            self._failed = True
            self._log_refusal("no TLS")
            self._transport.write(_BAD_REQUEST)
            self._end_output()
        elif not self._handshakes.begin(self._transport, self._client()):
            self._failed = True
            self._transport.abort()
        return not self._failed

    def _step(self, data: bytes) -> None:
        super().data_received(data)
        if self._inner is not None:
            self._handshakes.end(self._transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._handshakes.end(self._transport)
        super().connection_lost(exc)

    def _client(self) -> str:
        return client_of(self._transport.get_extra_info("peername")) or ""

    def _log_refusal(self, reason: str) -> None:
        log.warning("HTTPS connection failed from=%s error=%s", self._client(), Value(reason))
