"""TLS on an accepted connection, between the gate and the HTTP parser.

    transport --> gate --> FirstByte --0x16--> TlsLayer --> aiohttp
                                 '-----other-------------> aiohttp, or refused

The gate keeps the connection: it counts it, and it watches the clock also during the handshake, which has to
be over together with the headers of the first request in time. asyncio's own TLS would take the transport
away from the gate. OpenSSL works on memory here (`ssl.SSLObject`), so event loops make no difference.

A client whose handshake fails, or that has to use TLS and does not, is told why and then ignored until it
closes or the gate cuts it. Closing at once would destroy the reason on its way, because the system resets a
connection that is closed with unread data.
"""

from __future__ import annotations

import asyncio
import logging
import ssl
from contextlib import suppress
from typing import TYPE_CHECKING, Any, cast

from agent.http.listener import ACCEPTED
from agent.logs.lines import Value
from agent.tls.settings import TLS_ONLY

if TYPE_CHECKING:
    from collections import Counter
    from collections.abc import Callable

    from agent.tls.contexts import Tls

__all__ = ["FirstByte"]

log = logging.getLogger(__name__)

HANDSHAKE = 0x16
"""First byte of a TLS connection; an HTTP method begins with a letter."""
PIECE = 64 * 1024
"""Bytes decrypted at a time."""
REFUSAL = (
    b"HTTP/1.1 403 Forbidden\r\n"
    b"Content-Type: text/plain; charset=utf-8\r\n"
    b"Connection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(TLS_ONLY), TLS_ONLY.encode())
)


class _Layer(asyncio.Protocol):
    """Passes what happens to a connection on to an inner protocol, once there is one."""

    _inner: asyncio.Protocol | None = None

    def eof_received(self) -> bool | None:
        """Pass on that the client has sent everything."""
        return self._inner.eof_received() if self._inner is not None else None

    def connection_lost(self, exc: Exception | None) -> None:
        """Pass it on."""
        if self._inner is not None:
            self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        """Pass it on."""
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        """Pass it on."""
        if self._inner is not None:
            self._inner.resume_writing()


class FirstByte(_Layer):
    """Takes connections with TLS and, unless that is required, without. Driven by the gate.

    Args:
        tls: the certificates, as they are when the connection begins.
        make_protocol: makes aiohttp's protocol.
        stats: counts what is refused.
    """

    def __init__(
        self, tls: Tls, make_protocol: Callable[[], asyncio.Protocol], stats: Counter[str]
    ) -> None:
        self._tls = tls
        self._make_protocol = make_protocol
        self._stats = stats

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the first byte."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Choose by the first byte, then pass everything on."""
        if self._inner is None:
            self._inner = self._choose(data[0])
            self._inner.connection_made(self._transport)
        self._inner.data_received(data)

    def _choose(self, first: int) -> asyncio.Protocol:
        if first == HANDSHAKE and self._tls.incoming is not None:
            return _TlsLayer(self._tls.incoming, self._make_protocol, self._refuse)
        if not self._tls.settings.verify_incoming:
            return self._make_protocol()
        self._refuse("no TLS")
        self._transport.write(REFUSAL)
        self._transport.write_eof()
        return asyncio.Protocol()  # which ignores what comes

    def _refuse(self, reason: str) -> None:
        self._stats["refused_tls"] += 1
        peer = self._transport.get_extra_info("peername")
        log.warning("refused reason=tls from=%s error=%s", peer[0], Value(reason))


class _TlsLayer(_Layer):
    """The server's side of one TLS connection.

    Nothing is kept here: what is decrypted goes on at once, and what is encrypted waits in the transport,
    whose pauses count for aiohttp too.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        make_protocol: Callable[[], asyncio.Protocol],
        refuse: Callable[[str], None],
    ) -> None:
        self._make_protocol = make_protocol
        self._refuse = refuse
        self._received, self._to_send = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._object = context.wrap_bio(self._received, self._to_send, server_side=True)
        self._failed = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Wait for the handshake."""
        self._transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        """Go on with the handshake, or decrypt."""
        if self._failed:
            return
        self._received.write(data)
        try:
            if self._inner is None:
                self._object.do_handshake()
                self._inner = self._make_protocol()
                self._inner.connection_made(_TlsTransport(self, self._transport))
            plain, ended = self._decrypt()
        except ssl.SSLWantReadError:
            self._flush()
            return
        except ssl.SSLError as error:
            self._fail(error)
            return
        self._flush()
        if plain:
            self._inner.data_received(plain)
        if ended:
            self._inner.eof_received()
            self.close()

    def _decrypt(self) -> tuple[bytes, bool]:
        """What has arrived, and whether the client has said that it was the end."""
        pieces = []
        try:
            while piece := self._object.read(PIECE):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            return b"".join(pieces), False
        except ssl.SSLZeroReturnError:
            pass
        return b"".join(pieces), True

    def _fail(self, error: ssl.SSLError) -> None:
        """Tell the client by an alert, which OpenSSL has written."""
        self._failed = True
        self._refuse(getattr(error, "verify_message", "") or error.reason or str(error))
        self._flush()
        if self._inner is not None:  # the connection had been good: nothing that follows can be
            self._transport.close()
        elif not self._transport.is_closing():
            self._transport.write_eof()

    def _flush(self) -> None:
        if data := self._to_send.read():
            self._transport.write(data)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send."""
        if self._failed or self._transport.is_closing():
            return
        left = memoryview(data)
        while left:
            left = left[self._object.write(left) :]
        self._flush()

    def close(self) -> None:
        """Say that this is the end, and close."""
        if self._transport.is_closing():
            return
        with suppress(ssl.SSLError):  # it wants to read the client's end, which nobody waits for
            self._object.unwrap()
        self._flush()
        self._transport.close()


class _TlsTransport(asyncio.Transport):
    """What aiohttp writes to."""

    def __init__(self, layer: _TlsLayer, accepted: asyncio.Transport) -> None:
        super().__init__()
        self._layer = layer
        self._accepted = accepted

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """What the accepted transport knows, and itself."""
        return self._accepted if name == ACCEPTED else self._accepted.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send."""
        self._layer.write(data)

    def close(self) -> None:
        """Send what is waiting, and close."""
        self._layer.close()

    def abort(self) -> None:
        """Close at once."""
        self._accepted.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closed or about to be."""
        return self._accepted.is_closing()

    def is_reading(self) -> bool:
        """Whether more is read."""
        return self._accepted.is_reading()

    def pause_reading(self) -> None:
        """Read no more for now."""
        self._accepted.pause_reading()

    def resume_reading(self) -> None:
        """Read again."""
        self._accepted.resume_reading()

    def can_write_eof(self) -> bool:
        """TLS has no half-closed connections."""
        return False

    def get_write_buffer_size(self) -> int:
        """Encrypted bytes that wait."""
        return self._accepted.get_write_buffer_size()
