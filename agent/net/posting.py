"""POST requests to servers and to etcd, on `aiohttp.ClientSession`.

There are no redirects, cookies, decompression, proxies from the environment or default timeouts.
aiohttp never resends a POST, so the caller can tell whether a failed one may have been processed.
"""

import errno
from contextlib import asynccontextmanager, suppress
from typing import Any
lazy from collections.abc import AsyncIterator

import aiohttp
lazy from aiohttp.abc import AbstractStreamWriter
lazy from aiohttp.connector import Connection

__all__ = ["TcpPool", "new_session", "post"]


class TcpPool(aiohttp.TCPConnector):
    """TCP connections. A socket that is connected to itself counts as refused."""

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Connection:
        """Return an idle or new connection."""
        connection = await super().connect(req, *args, **options)
        # TCP connects a socket to itself if a closed local port is also picked as the source.
        ends = connection.transport
        if ends and ends.get_extra_info("sockname") == ends.get_extra_info("peername"):
            connection.close()
            refused = OSError(errno.ECONNREFUSED, "Connection refused")
            raise aiohttp.ClientConnectorError(req.connection_key, refused)
        return connection


def new_session(pool: aiohttp.BaseConnector) -> aiohttp.ClientSession:
    """Return a session for `post`. Closing it closes `pool`."""
    return aiohttp.ClientSession(
        connector=pool,
        timeout=aiohttp.ClientTimeout(),
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
        auto_decompress=False,
        trust_env=False,
        response_class=_Response,
    )


@asynccontextmanager
async def post(
    session: aiohttp.ClientSession, url: str, body: bytes, **options: Any
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Yield the response. `options` are those of `aiohttp.ClientSession.post`.

    Raises:
        aiohttp.ClientError: the request failed.
        ValueError: a header contains a control character.
    """
    try:
        response = await session.post(url, data=_Body(body), allow_redirects=False, **options)
    except aiohttp.ConnectionTimeoutError:
        raise aiohttp.ConnectionTimeoutError("connect: timed out") from None
    except aiohttp.ClientResponseError:  # its text quotes the response
        raise aiohttp.ClientPayloadError("malformed HTTP response") from None
    try:
        yield response
    finally:
        response.close()  # a complete response has already returned its connection to the pool


class _Response(aiohttp.ClientResponse):
    def close(self) -> None:
        """Drop an unfinished connection at once. A graceful close would wait for a stalled peer."""
        if self.connection and self.connection.transport:
            self.connection.transport.abort()
        super().close()


class _Body(aiohttp.Payload):
    """Bytes of any size; aiohttp warns about plain bytes above 1 MiB."""

    def __init__(self, data: bytes) -> None:
        super().__init__(data)
        self._data = data

    @property
    def size(self) -> int:
        return len(self._data)

    def decode(self, encoding: str = "utf-8", errors: str = "strict") -> str:
        return self._data.decode(encoding, errors)

    async def write(self, writer: AbstractStreamWriter) -> None:
        # A write error would hide why the connection ended, such as a TLS alert. Reading tells.
        with suppress(ConnectionError):
            await writer.write(self._data)
