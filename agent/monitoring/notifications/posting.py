"""Sends HTTP requests to a receiver, through the machine's proxy if it has one.

Each request has a connection of its own, as they are minutes or months apart. Redirects are not
followed. aiohttp's errors quote the URL, so none of their text is passed on.

Over plain HTTP, a receiver's own error looks like the proxy's, so that request is also repeated
directly. ``https://TOKEN@host`` is Basic authentication with an empty password.
"""

import asyncio
import json
import logging
import re
import socket
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import cache
from typing import Any, NamedTuple
from urllib.parse import urlencode, urlsplit
lazy import ssl
lazy from collections.abc import Awaitable, Callable

import aiohttp
from yarl import URL
lazy from aiohttp.connector import Connection

from agent.encode import to_utf8_with_question_marks
from agent.logs.lines import Value
from agent.monitoring.notifications.errors import PostError
from agent.net.http_client import basic_login, request_target
from agent.net.posting import TcpPool, new_session
from agent.net.proxies import proxy_for
from agent.net.tls import client_context
from agent.net.unreachable import why_unreachable
from agent.version import VERSION
from gossip.system.machine import machine_of
lazy from agent.model.receivers import Receiver

__all__ = ["MAX_RETRY_AFTER", "Answer", "Connected", "fetch", "post", "warn_of_proxy"]

log = logging.getLogger(__name__)

TIMEOUT = 10.0
"""Seconds for one request."""
BODY_TIMEOUT = 1.0
"""Seconds for the body of a response. The status alone decides about a delivery."""
MAX_ANSWER = 64 * 1024
"""Bytes of a response's body that are read."""
MAX_RETRY_AFTER = 3600.0
"""Seconds that a receiver can make us wait."""
_SUCCESS = re.compile(rb"HTTP/1\.\d 2\d\d")

type Connected = Callable[[], Awaitable[None]] | None
"""Awaited once the connection stands. If it raises, nothing is sent."""


class Answer(NamedTuple):
    """A 2xx response. The receiver's clock is `clock_lead` seconds ahead of ours, if it says."""

    body: bytes
    clock_lead: float | None


class _Request(NamedTuple):
    receiver: "Receiver"
    data: bytes | None
    query: str = ""
    connected: Connected = None


async def post(receiver: Receiver, body: object, connected: Connected = None) -> Answer:
    """Send JSON. Raise `PostError` unless the response is 2xx."""
    # A name may be invalid UTF-8, for which strict parsers would refuse the whole body.
    data = to_utf8_with_question_marks(json.dumps(body, ensure_ascii=False))
    return await _route(_Request(receiver, data, connected=connected))


async def fetch(receiver: Receiver, **parameters: str) -> Answer:
    """Get the receiver's URL with these parameters. Raise `PostError` unless the response is 2xx."""
    return await _route(_Request(receiver, None, urlencode(parameters)))


def warn_of_proxy(receiver: Receiver, error: PostError) -> None:
    """Log that only a direct connection worked."""
    log.warning(
        "the proxy did not reach the receiver, but a direct connection did; check the proxy,"
        " or add its host to NO_PROXY receiver=%s error=%s",
        *map(Value, (receiver.host, error)),
    )


async def _route(request: _Request) -> Answer:
    """Try the proxy, and then directly: a proxy for the internet often reaches no internal host."""
    url = request.receiver.url
    if (proxy := proxy_for(url)) is None:
        return await _send(request, None)
    try:
        return await _send(request, proxy)
    except PostError as error:
        # Without TLS, a proxy's own error page looks like a response of the receiver.
        is_receivers = error.status == 429 or (error.status and urlsplit(url).scheme == "https")
        if is_receivers or error.retry_after:
            raise
        proxied = error
    try:
        answer = await _send(request, None)
    except PostError as error:
        if error.status:
            raise
        both = f"through the proxy: {proxied}; directly: {error}"
        raise PostError(both, proxied.status, proxied.answer) from None
    warn_of_proxy(request.receiver, proxied)
    return answer


async def _send(request: _Request, proxy: str | None) -> Answer:
    pool = _Pool(request.connected)
    try:
        async with new_session(pool) as session:
            async with asyncio.timeout(TIMEOUT):
                response = await session.request(
                    "GET" if request.data is None else "POST",
                    _url(request),
                    data=request.data,
                    headers=_headers(request.receiver),
                    proxy=proxy,
                    ssl=await _tls(request.receiver, proxy),
                    allow_redirects=False,
                )
            try:
                return await _read(response, wants_body=request.data is None)
            finally:
                response.close()
    except (aiohttp.ClientError, OSError, ValueError) as error:
        # Hand-written receivers send sloppy headers and bodies. They have the message all the same.
        if _SUCCESS.match(pool.first_bytes):
            return Answer(b"", None)
        raise PostError(_describe(error)) from None


class _Pool(TcpPool):
    def __init__(self, connected: Connected) -> None:
        super().__init__(force_close=True)
        self.first_bytes = bytearray()  # of the response
        self._connected = connected

    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **options: Any) -> Connection:
        connection = await super().connect(req, *args, **options)
        try:
            if self._connected:
                await self._connected()
        except BaseException:
            connection.close()
            raise
        if connection.transport is not None and connection.protocol is not None:
            connection.transport.set_protocol(_Tap(connection.protocol, self.first_bytes))
        return connection


class _Tap(asyncio.Protocol):
    """Copies the status line, which aiohttp drops together with a response that it cannot parse."""

    def __init__(self, inner: asyncio.Protocol, first_bytes: bytearray) -> None:
        self._inner = inner
        self._first_bytes = first_bytes

    def data_received(self, data: bytes) -> None:
        self._first_bytes += data[: len(b"HTTP/1.1 200") - len(self._first_bytes)]
        self._inner.data_received(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self._inner.connection_lost(exc)


def _url(request: _Request) -> URL:
    """Keep the escapes of the path and query as they are, because a signature may cover them."""
    receiver = request.receiver
    target = request_target(receiver.url)
    if request.query:
        target += ("&" if "?" in target else "?") + request.query
    origin = URL(f"{urlsplit(receiver.url).scheme}://{receiver.host}")
    with suppress(OSError):  # aiohttp refuses short forms of an address, such as 127.1
        origin = origin.with_host(socket.inet_ntoa(socket.inet_aton(origin.raw_host or "")))
    return URL(f"{origin}{target}", encoded=True)


def _headers(receiver: Receiver) -> dict[str, str]:
    headers = {"Content-Type": "application/json", "User-Agent": f"gossip-agent/{VERSION}"}
    if login := basic_login(receiver.url):
        headers["Authorization"] = f"Basic {login}"
    for name, _ in receiver.headers:
        headers.pop(name.title(), None)
    return headers | dict(receiver.headers)


async def _tls(receiver: Receiver, proxy: str | None) -> ssl.SSLContext | bool:
    """Return our own context, because `agent.process.loading` leaves aiohttp's without CAs."""
    if receiver.ca_file:  # read each time, so that a renewed file needs no reload
        try:
            return await asyncio.to_thread(client_context, receiver.ca_file)
        except OSError:
            raise PostError(f"cannot read a certificate from {receiver.ca_file}") from None
    if "https" in {urlsplit(receiver.url).scheme, urlsplit(proxy or "").scheme}:
        return await asyncio.to_thread(_system_context)
    return True


@cache
def _system_context() -> ssl.SSLContext:
    return client_context()


async def _read(response: aiohttp.ClientResponse, *, wants_body: bool) -> Answer:
    now = machine_of().wall()
    their_time = _moment(response.headers.get("Date", ""))
    is_success = 200 <= response.status < 300
    body = b""
    if wants_body or not is_success:
        with suppress(aiohttp.ClientError, OSError):
            async with asyncio.timeout(BODY_TIMEOUT):
                while more := await response.content.read(MAX_ANSWER - len(body)):
                    body += more
    if is_success:
        return Answer(body, None if their_time is None else their_time - now)
    pause = _retry_after(response.headers.get("Retry-After", ""), their_time or now)
    raise PostError(
        f"HTTP {response.status}", response.status, body.decode(errors="replace"), pause
    )


def _retry_after(text: str, now: float) -> float:
    """Read seconds or a date."""
    try:
        seconds = float(text)
    except ValueError:
        seconds = (_moment(text) or now) - now
    return min(seconds, MAX_RETRY_AFTER) if seconds > 0 else 0.0


def _moment(text: str) -> float | None:
    try:
        moment = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return moment.timestamp() if 2000 <= moment.year < 3000 else None


def _describe(error: Exception) -> str:
    match error:
        case TimeoutError():
            text = f"no answer within {TIMEOUT:g}s"
        case aiohttp.ClientHttpProxyError():
            text = f"the proxy answered HTTP {error.status}"
        case aiohttp.ClientConnectorError() if isinstance(error.__cause__, OSError):
            text = f"dial tcp {error.host}:{error.port}: {why_unreachable(error.__cause__)}"
        case aiohttp.ClientResponseError():
            text = "malformed HTTP response"
        case ValueError():
            text = "the URL, or that of the proxy, cannot be used"
        case _:
            text = "the connection ended without a response"
    return text
