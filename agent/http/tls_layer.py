"""TLS on an accepted connection, between the gate and the HTTP parser.

    transport --> gate --> FirstByte --0x16--> TlsLayer --> aiohttp
                                 '-----other-------------> aiohttp, or refused

That is the server port. `agent.http.https_port` uses `TlsLayer` alone.

The gate keeps counting and timing the connection, so the handshake counts towards the first
request's header timeout. asyncio's own TLS would take the transport away from the gate. This layer
uses memory buffers (`ssl.SSLObject`) instead, and works the same on every event loop.

A client that fails the handshake or omits required TLS is sent the reason. It is then ignored until
it disconnects or times out. Closing at once could lose that message, because the kernel resets a
connection that is closed with unread data.
"""

import asyncio
import logging
import ssl
from contextlib import suppress
from typing import Any, cast
lazy from collections import Counter
lazy from collections.abc import Callable

from agent.http.listener import ACCEPTED
from agent.logs.lines import Value
from agent.tls.verification import TLS_ONLY
lazy from agent.tls.contexts import Tls

__all__ = ["HANDSHAKE", "FirstByte", "TlsLayer"]

log = logging.getLogger(__name__)

HANDSHAKE = 0x16
"""First byte of a TLS connection; an HTTP method begins with a letter."""
PIECE = 16 * 1024
"""Bytes decrypted or encrypted at a time: the largest TLS record."""
REFUSAL = (
    b"HTTP/1.1 403 Forbidden\r\n"
    b"Content-Type: text/plain; charset=utf-8\r\n"
    b"Connection: close\r\nContent-Length: %d\r\n\r\n%b" % (len(TLS_ONLY), TLS_ONLY.encode())
)


class _Layer(asyncio.Protocol):
    """Passes connection events to an inner protocol, once there is one."""

    _inner: asyncio.Protocol | None = None

    def eof_received(self) -> bool | None:
        return self._inner.eof_received() if self._inner is not None else None

    def connection_lost(self, exc: Exception | None) -> None:
        if self._inner is not None:
            self._inner.connection_lost(exc)

    def pause_writing(self) -> None:
        if self._inner is not None:
            self._inner.pause_writing()

    def resume_writing(self) -> None:
        if self._inner is not None:
            self._inner.resume_writing()


class FirstByte(_Layer):
    """Detects TLS from the first byte. Accepts plain connections unless TLS is required.

    `make_protocol` creates aiohttp's protocol. Refusals are counted in `stats`.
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
        """Choose the inner protocol on the first call, and pass the data to it."""
        if self._inner is None:
            self._inner = self._choose(data[0])
            self._inner.connection_made(self._transport)
        self._inner.data_received(data)

    def _choose(self, first: int) -> asyncio.Protocol:
        if first == HANDSHAKE and self._tls.incoming is not None:
            return TlsLayer(self._tls.incoming, self._make_protocol, self._refuse)
        if not self._tls.settings.verify_incoming:
            return self._make_protocol()
        self._refuse("no TLS")
        self._transport.write(REFUSAL)
        self._transport.write_eof()
        return asyncio.Protocol()  # discards all input

    def _refuse(self, reason: str) -> None:
        self._stats["refused_tls"] += 1
        peer = self._transport.get_extra_info("peername") or ("",)  # none after a reset
        log.warning("refused reason=tls from=%s error=%s", peer[0], Value(reason))


class TlsLayer(_Layer):
    """The server's side of one TLS connection.

    This layer buffers nothing. Decrypted data is passed on at once. Encrypted data waits in the
    transport, whose flow control also applies to aiohttp.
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
        """Continue the handshake, or decrypt."""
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

    def connection_lost(self, exc: Exception | None) -> None:
        """Free OpenSSL's memory now. The layer is in a cycle, and a collection may be far off."""
        self._failed = True
        super().connection_lost(exc)
        del self._object, self._received, self._to_send

    def _decrypt(self) -> tuple[bytes, bool]:
        """Return the decrypted data, and whether the client has sent close_notify."""
        pieces = []
        try:
            while piece := self._object.read(PIECE):
                pieces.append(piece)
                if not self._received.pending:  # cheaper than the exception of another read
                    return b"".join(pieces), False
        except ssl.SSLWantReadError:
            return b"".join(pieces), False
        except ssl.SSLZeroReturnError:
            pass
        return b"".join(pieces), True

    def _fail(self, error: ssl.SSLError) -> None:
        """Send the alert that OpenSSL has prepared, and ignore further input."""
        self._failed = True
        self._refuse(getattr(error, "verify_message", "") or error.reason or str(error))
        self._flush()
        if self._inner is not None:  # an established session cannot recover
            self._transport.close()
        else:
            self._end_output()

    def _end_output(self) -> None:
        if not self._transport.is_closing():
            with suppress(OSError):  # a client that rejects our certificate may have reset already
                self._transport.write_eof()

    def _flush(self) -> None:
        if data := self._to_send.read():
            self._transport.write(data)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send."""
        if self._failed or self._transport.is_closing():
            return
        left = memoryview(data)
        records = []
        while left:  # in pieces, because the buffer keeps its largest size until it is freed
            left = left[self._object.write(left[:PIECE]) :]
            records.append(self._to_send.read())
        self._transport.write(b"".join(records))

    def close(self) -> None:
        """Send close_notify and close the connection."""
        if self._failed or self._transport.is_closing():
            return
        with suppress(ssl.SSLError):  # do not wait for the client's close_notify
            self._object.unwrap()
        self._flush()
        self._transport.close()


class _TlsTransport(asyncio.Transport):
    """The transport that aiohttp writes to."""

    def __init__(self, layer: TlsLayer, accepted: asyncio.Transport) -> None:
        super().__init__()
        self._layer = layer
        self._accepted = accepted

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the raw transport for `ACCEPTED`, and delegate other names to it."""
        return self._accepted if name == ACCEPTED else self._accepted.get_extra_info(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        self._layer.write(data)

    def close(self) -> None:
        self._layer.close()

    def abort(self) -> None:
        self._accepted.abort()

    def is_closing(self) -> bool:
        return self._accepted.is_closing()

    def is_reading(self) -> bool:
        return self._accepted.is_reading()

    def pause_reading(self) -> None:
        self._accepted.pause_reading()

    def resume_reading(self) -> None:
        self._accepted.resume_reading()

    def can_write_eof(self) -> bool:
        """TLS has no half-closed connections."""
        return False

    def get_write_buffer_size(self) -> int:
        """Return the number of buffered encrypted bytes."""
        return self._accepted.get_write_buffer_size()
