"""Minimal keep-alive HTTP clients for load tests.

A client library would use more CPU than the servers under test. These clients only find the end of
each response and record the time.
"""

import asyncio
import contextlib
import re
import time
from dataclasses import dataclass
from http import HTTPStatus
from typing import cast
lazy import ssl
lazy from collections.abc import AsyncIterator, Callable, Sequence

from gossip.wire.address import join_host_port

__all__ = [
    "Answer",
    "AnswerReader",
    "Client",
    "LoadError",
    "Timing",
    "checked",
    "connected",
    "encode",
    "load",
]

_LENGTH = re.compile(rb"\r\ncontent-length: *([0-9]+)\r\n", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\ntransfer-encoding: *chunked\r\n", re.IGNORECASE)
_INDEX = re.compile(rb"\r\nx-consul-index: *([0-9]+)\r\n", re.IGNORECASE)


class LoadError(RuntimeError):
    """The server returned a status other than 200, timed out or closed the connection."""


@dataclass(frozen=True, slots=True)
class Answer:
    """A complete response. `index` is 0 if the header is absent."""

    status: int
    index: int
    body: bytes


class AnswerReader:
    """An incremental response parser that does not scan incomplete bodies."""

    def __init__(self) -> None:
        self._data = bytearray()
        self._need = 0
        self._head: tuple[int, int, int | None] | None = None
        self._chunks: list[bytes] = []
        self._at = 0

    def feed(self, data: bytes) -> Answer | None:
        """Buffer `data` and return the response once complete. Pipelining is not supported.

        Raises:
            LoadError: the data is not HTTP.
        """
        self._data += data
        if len(self._data) < self._need:
            return None
        if self._head is None and not self._read_head():
            return None
        assert self._head is not None  # noqa: S101 - just read
        status, index, length = self._head
        if length is None:
            body = self._read_chunks()
        else:
            self._need = self._at + length
            body = (
                bytes(self._data[self._at : self._need]) if len(self._data) >= self._need else None
            )
        if body is None:
            return None
        self.__init__()  # type: ignore[misc]  # reset for the next response
        return Answer(status, index, body)

    def _read_head(self) -> bool:
        end = self._data.find(b"\r\n\r\n")
        if end < 0:
            return False
        head = bytes(self._data[: end + 2])
        length, chunked, index = (p.search(head) for p in (_LENGTH, _CHUNKED, _INDEX))
        if not head.startswith(b"HTTP/1.1 ") or not (length or chunked):
            raise LoadError(f"response is not HTTP/1.1 or has no length: {head[:200]!r}")
        self._head = (
            int(head[9:12]),
            int(index[1]) if index else 0,
            int(length[1]) if length else None,
        )
        self._at = end + 4
        return True

    def _read_chunks(self) -> bytes | None:
        while (end := self._data.find(b"\r\n", self._at)) >= 0:
            size = int(self._data[self._at : end], 16)
            following = end + 2 + size + 2
            if len(self._data) < following:
                self._need = following
                return None
            if not size:
                return b"".join(self._chunks)
            self._chunks.append(bytes(self._data[end + 2 : end + 2 + size]))
            self._at = following
        return None


class Client(asyncio.Protocol):
    """One connection, with one request at a time on it."""

    def __init__(self) -> None:
        self._reader = AnswerReader()
        self._done: Callable[[Answer | LoadError], None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport."""
        self.transport = cast("asyncio.Transport", transport)

    def ask(self, request: bytes, done: Callable[[Answer | LoadError], None]) -> None:
        """Send a request and call `done` with the response or an error."""
        self._done = done
        if self.transport.is_closing():
            self._finish(LoadError("the server closed the connection"))
        else:
            self.transport.write(request)

    async def call(self, request: bytes, *, within: float = 30.0) -> Answer:
        """Send a request and wait for its answer.

        Raises:
            LoadError: the status is not 200, or the request timed out.
        """
        answered: asyncio.Future[Answer | LoadError] = asyncio.get_running_loop().create_future()
        self.ask(request, answered.set_result)
        try:
            async with asyncio.timeout(within):
                return checked(await answered)
        except TimeoutError:
            raise LoadError(f"no answer in {within:g} s to {request[:100]!r}") from None

    def data_received(self, data: bytes) -> None:
        """Finish the pending request if its response is complete."""
        try:
            answer = self._reader.feed(data)
        except (LoadError, ValueError) as error:
            self.transport.abort()
            self._finish(LoadError(str(error)))
            return
        if answer is not None:
            self._finish(answer)

    def connection_lost(self, exc: Exception | None) -> None:
        """Fail the pending request."""
        self._finish(LoadError(f"the connection was closed: {exc or 'no reason given'}"))

    def _finish(self, result: Answer | LoadError) -> None:
        done, self._done = self._done, None
        if done is not None:
            done(result)


def checked(result: Answer | LoadError) -> Answer:
    """Return the response if its status is 200. Otherwise raise LoadError."""
    if isinstance(result, LoadError):
        raise result
    if result.status != HTTPStatus.OK:
        raise LoadError(f"{result.status} {result.body[:200].decode(errors='replace')}")
    return result


def encode(address: tuple[str, int], method: str, target: str, body: bytes = b"") -> bytes:
    """The bytes of a request."""
    length = f"Content-Length: {len(body)}\r\n" if method != "GET" else ""
    host = join_host_port(*address)
    return f"{method} {target} HTTP/1.1\r\nHost: {host}\r\n{length}\r\n".encode() + body


@contextlib.asynccontextmanager
async def connected(
    address: tuple[str, int],
    count: int,
    ready: Callable[[Client], None] = lambda _: None,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[list[Client]]:
    """Open `count` connections. Call `ready` on each at once, as servers close idle ones."""
    loop, clients = asyncio.get_running_loop(), list[Client]()
    try:
        for _ in range(count):
            _, client = await loop.create_connection(Client, *address, ssl=tls)
            clients.append(client)
            ready(client)
        yield clients
    finally:
        for client in clients:
            client.transport.abort()
        await asyncio.sleep(0)


@dataclass(frozen=True, slots=True)
class Timing:
    """The sorted latencies and total duration of a load test, in seconds."""

    times: list[float]
    seconds: float


async def load(
    clients: Sequence[Client],
    next_request: Callable[[], bytes | None],
    *,
    within: float,
) -> Timing:
    """Send requests back to back on every connection until `next_request` returns None.

    Raises:
        LoadError: a request failed, or the test took more than `within` seconds.
    """
    clock = time.perf_counter
    times: list[float] = []
    finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()
    asking = len(clients)

    def ask(client: Client) -> None:
        nonlocal asking
        request = None if finished.done() else next_request()
        if request is None:
            asking -= 1
            if not asking and not finished.done():
                finished.set_result(None)
            return
        sent = clock()

        def done(result: Answer | LoadError) -> None:
            times.append(clock() - sent)
            try:
                checked(result)
            except LoadError as error:
                if not finished.done():
                    finished.set_exception(error)
            ask(client)

        client.ask(request, done)

    started = clock()
    for client in clients:
        ask(client)
    try:
        async with asyncio.timeout(within):
            await finished
    except TimeoutError:
        raise LoadError(f"answers are missing after {within:g} s") from None
    return Timing(sorted(times), clock() - started)
