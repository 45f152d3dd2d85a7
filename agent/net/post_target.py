"""Repeated POST requests to one URL, on aiohttp's connection pool and parser.

A `ClientSession` rebuilds the URL and the headers for every request, and starts a task to send the
body. That doubles the client's CPU time for the small requests that go to servers and to etcd.
"""

from __future__ import annotations

import asyncio
import errno
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import aiohttp
from aiohttp.http import HttpProcessingError
from yarl import URL

if TYPE_CHECKING:
    import ssl
    from collections.abc import AsyncIterator, Mapping

__all__ = ["PostTarget"]


class PostTarget:
    """A URL and how to connect to it. There are no redirects, retries, cookies or compression."""

    def __init__(
        self,
        url: str,
        *,
        tls: ssl.SSLContext | None = None,
        server_name: str | None = None,
        connect_timeout: float | None = None,
    ) -> None:
        try:
            parsed = URL(url)
        except ValueError:
            raise aiohttp.InvalidURL(url) from None
        loop = asyncio.get_running_loop()
        self._request = aiohttp.ClientRequest(
            "POST", parsed, loop=loop, ssl=tls or True, server_hostname=server_name
        )
        self._timeout = aiohttp.ClientTimeout(sock_connect=connect_timeout)
        self._start = f"POST {parsed.raw_path} HTTP/1.1\r\nHost: {self._request.headers['Host']}"

    @asynccontextmanager
    async def post(
        self, pool: aiohttp.BaseConnector, headers: Mapping[str, str], body: bytes
    ) -> AsyncIterator[tuple[int, aiohttp.StreamReader]]:
        """Yield the status and body of the response. Any exception closes the connection.

        Raises:
            aiohttp.ClientError: as from a session.
            ValueError: a header is not one line of text.
        """
        lines = [f"{name}: {value}" for name, value in headers.items()]
        if not all(map(str.isprintable, lines)):
            raise ValueError("a header has unprintable characters")
        head = "\r\n".join([self._start, *lines, f"Content-Length: {len(body)}\r\n\r\n"])
        try:
            connection = await pool.connect(self._request, [], self._timeout)
        except TimeoutError:
            raise aiohttp.ConnectionTimeoutError("connect: timed out") from None
        protocol, transport = connection.protocol, connection.transport
        assert protocol is not None  # noqa: S101 - until it is released
        try:
            if transport and not transport.is_closing():  # else `read` raises the reason
                self._reject_self_connection(transport)
                protocol.set_response_params(read_until_eof=True, auto_decompress=False)
                transport.write(head.encode() + body)
            response, content = await protocol.read()
            while response.code < 200:  # interim responses
                response, content = await protocol.read()
            yield response.code, content
        except BaseException as error:
            protocol.abort()
            connection.close()
            if isinstance(error, HttpProcessingError):
                raise aiohttp.ClientPayloadError("malformed HTTP response") from None
            raise
        connection.release()  # the pool keeps it only if the response is complete

    def _reject_self_connection(self, transport: asyncio.Transport) -> None:
        """TCP connects a socket to itself if a closed local port is also picked as the source."""
        if transport.get_extra_info("sockname") == transport.get_extra_info("peername"):
            refused = OSError(errno.ECONNREFUSED, "Connection refused")
            raise aiohttp.ClientConnectorError(self._request.connection_key, refused)
