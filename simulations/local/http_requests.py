"""HTTP/1.1 requests over asyncio streams, one connection each; just enough to talk to an agent."""

import asyncio
import contextlib
import http.client
import io
import json
from dataclasses import dataclass
from typing import Any
lazy from email.message import Message
lazy from pathlib import Path

from gossip.wire.address import join_host_port

__all__ = ["HttpError", "Response", "request"]


class HttpError(OSError):
    """The peer answered with a status of 400 or above, or with something that is not HTTP.

    `status` is 0 if no status line could be read.
    """

    def __init__(self, message: str, status: int = 0) -> None:
        super().__init__(message)
        self.status = status


@dataclass(frozen=True, slots=True)
class Response:
    """A complete HTTP response."""

    status: int
    headers: "Message"
    body: bytes

    def json(self) -> Any:
        """The decoded body; raises ValueError when it is not JSON."""
        return json.loads(self.body)

    @property
    def index(self) -> int:
        """The ``X-Consul-Index`` header for the next blocking query, or 0 if absent."""
        return int(self.headers.get("X-Consul-Index", "0"))


class _Received:
    """A fake socket that lets http.client parse bytes already received."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def makefile(self, *_: object) -> io.BytesIO:
        return io.BytesIO(self._data)


async def request(
    address: tuple[str, int] | Path,
    method: str,
    path: str,
    body: bytes = b"",
    *,
    within: float = 10.0,
    check: bool = True,
) -> Response:
    """Send one request to a TCP address or Unix socket and read the whole response.

    `path` includes the query string and must already be quoted.

    Raises:
        HttpError: the response is not HTTP, or `check` is set and the status is 400 or above.
        OSError: the connection failed.
        TimeoutError: the whole exchange took more than `within` seconds.
    """
    where = f"port {address[1]}" if isinstance(address, tuple) else f"{address}"
    host = join_host_port(*address) if isinstance(address, tuple) else "localhost"
    head = f"{method} {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n"
    if body or method in {"PUT", "POST"}:
        head += f"Content-Length: {len(body)}\r\n"
    try:
        async with asyncio.timeout(within):
            reader, writer = await (
                asyncio.open_connection(*address)
                if isinstance(address, tuple)
                else asyncio.open_unix_connection(address)
            )
            try:
                writer.write(head.encode() + b"\r\n" + body)
                data = await reader.read(-1)
            finally:
                writer.close()
                with contextlib.suppress(OSError):
                    await writer.wait_closed()
    except TimeoutError:
        raise TimeoutError(f"{method} {path} at {where}: no answer in {within:g} s") from None
    response = http.client.HTTPResponse(_Received(data), method=method)  # type: ignore[arg-type]
    try:
        response.begin()
        answer = Response(response.status, response.headers, response.read())
    except http.client.HTTPException as error:
        raise HttpError(f"{method} {path} at {where}: {error!r}") from error
    if check and answer.status >= http.client.BAD_REQUEST:
        text = answer.body.decode(errors="replace").strip()
        raise HttpError(f"{method} {path} at {where}: {answer.status} {text}", answer.status)
    return answer
