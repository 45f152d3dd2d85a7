"""Checks that send HTTP requests."""

import asyncio
import re
import ssl
from contextlib import asynccontextmanager, suppress
from typing import Any
from unittest.mock import AsyncMock
lazy from collections.abc import AsyncIterator, Awaitable, Callable

import pytest

from agent.check_runners import http_check as http
from agent.check_runners.http_check import MAX_BODY
from agent.check_runners.periodic import Result
from agent.decode import Body
from agent.model.definitions import check_definition
from agent.model.entries import Status
from agent.net.dial import Dialer
from agent.net.http_client import MAX_HEAD
from agent.net.names import Names
from agent.net.unreachable import why_unreachable

type Converse = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]

LONG = 30.0


class Site:
    """Records requests and sends fixed responses, optionally per path."""

    def __init__(self, answer: bytes, paths: dict[str, bytes]) -> None:
        self.answer = answer
        self.paths = paths
        self.requests: list[str] = []
        self.port = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/"

    async def converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        lengths = [x.split(":")[1] for x in head.splitlines() if x.lower().startswith("content-l")]
        body = (await reader.readexactly(int((lengths or ["0"])[0]))).decode()
        self.requests.append(head + body)
        writer.write(self.paths.get(head.split(" ")[1], self.answer))
        await writer.drain()
        if not self.answer:
            await reader.read()  # stay silent until the client closes


@asynccontextmanager
async def serving(converse: Converse, **options: Any) -> AsyncIterator[int]:
    """Run a server and yield its port. Connections end before the server stops."""
    conversations: list[asyncio.Task[None]] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        conversations.append(task)
        try:
            with suppress(ConnectionError, asyncio.IncompleteReadError):  # the client closed
                await converse(reader, writer)
        finally:
            writer.close()
            with suppress(ConnectionError):
                await writer.wait_closed()

    server = await asyncio.start_server(serve, "127.0.0.1", 0, **options)
    try:
        yield server.sockets[0].getsockname()[1]
    finally:
        server.close()
        await asyncio.gather(*conversations)


@asynccontextmanager
async def site(answer: bytes = b"", **paths: bytes) -> AsyncIterator[Site]:
    found = Site(answer, {f"/{path}": data for path, data in paths.items()})
    async with serving(found.converse) as found.port:
        yield found


def answer(status: str, body: bytes = b"", **headers: str) -> bytes:
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    head = f"HTTP/1.1 {status}\r\n{lines}Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    return head.encode() + body


async def ask(url: str, *, within: float = LONG, **values: Any) -> Result:
    definition = check_definition(Body({"Name": "x", "HTTP": url, "Interval": "1h"} | values))
    names = Names()
    try:
        return await http.ask(definition, within, Dialer(names))
    finally:
        names.close()


@pytest.mark.parametrize(
    ("line", "status"),
    [
        ("200 OK", Status.PASSING),
        ("299 Fine", Status.PASSING),
        ("429 Too Many Requests", Status.WARNING),
        ("404 Not Found", Status.CRITICAL),
        ("500 Oops", Status.CRITICAL),
        ("304 Not Modified", Status.CRITICAL),
    ],
)
async def test_the_status_line_decides(line: str, status: Status) -> None:
    body = b"" if line.startswith("304") else b"body"
    async with site(answer(line, body)) as web:
        assert await ask(web.url) == Result(
            status, f"HTTP GET {web.url}: {line} Output: {body.decode()}"
        )


async def test_the_request_has_consuls_defaults_and_the_configured_values() -> None:
    async with site(answer("200 OK")) as web:
        await ask(web.url)
        await ask(
            web.url, Method="POST", Header={"X-A": ["1", "2"], "user-agent": ["me"]}, Body="hello"
        )
        get, post = web.requests
        assert get.startswith("GET / HTTP/1.1\r\n")
        assert "User-Agent: Consul Health Check\r\n" in get
        assert "Accept: text/plain, text/*, */*\r\n" in get
        assert "Accept-Encoding" not in get
        assert post.startswith("POST / ")
        assert "X-A: 1\r\nX-A: 2\r\n" in post
        assert "user-agent: me\r\n" in post
        assert "Consul" not in post
        assert post.endswith("\r\n\r\nhello")


async def test_long_and_endless_bodies_are_truncated() -> None:
    async with site(answer("200 OK", b"x" * 100_000 + b"end")) as web:
        _, output, *_ = await ask(web.url)
        assert output.endswith("xend")
        assert len(output) < 4300
    async with site(answer("200 OK", b"x" * 2 * MAX_BODY)) as web:
        status, output, *_ = await ask(web.url)
        assert status is Status.PASSING
        assert len(output) < 4300


async def test_a_silent_server_is_critical_after_the_timeout() -> None:
    async with site() as web:
        assert await ask(web.url, within=0.3) == Result(
            Status.CRITICAL,
            f'Get "{web.url}": no answer within 300ms',
        )


async def test_an_unreachable_server_is_critical(ports) -> None:
    url = f"http://127.0.0.1:{ports.take()}/"
    assert await ask(url) == Result(
        Status.CRITICAL,
        f'Get "{url}": dial tcp {url[7:-1]}: connect: connection refused',
    )


@pytest.mark.parametrize(
    "data",
    [
        b"nonsense\r\n\r\n",
        b"HTTP/1.1 20 OK\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nServer: cut",
        b"HTTP/1.1 200 OK\r\n" + b"X: y\r\n" * (MAX_HEAD // 3),
        b"HTTP/1.1 200 OK\r\nX: " + b"y" * 2 * MAX_HEAD,
    ],
    ids=["no status line", "no status", "cut", "many fields", "an endless field"],
)
async def test_a_malformed_response_is_critical(data: bytes) -> None:
    async with site(data) as web:
        assert (await ask(web.url)).status is Status.CRITICAL


@pytest.mark.parametrize(
    ("data", "output"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nContent-Length: 2\r\n\r\nok", "ok"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2, 2\r\n\r\nok", "ok"),
        (b"HTTP/1.1 200 OK\r\nServer : old\r\nContent-Length : 2\r\n\r\nokmore", "ok"),
        (b"HTTP/1.1 200 OK\r\nX: " + b"a" * 100_000 + b"\r\nContent-Length: 2\r\n\r\nok", "ok"),
        (b"HTTP/1.1 200 OK\nContent-Length: 2\n\nok", "ok"),
        (b"HTTP/1.0 200\r\n\r\nuntil the end", "until the end"),
        (b"HTTP/1.1 200 OK\r\nnonsense\r\n: y\r\nContent-Length: x\r\n\r\nok", "ok"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\ncut", "cut"),
        (b"HTTP/1.1 103 Early Hints\r\nX: y\r\n\r\nHTTP/1.1 200 OK\r\n\r\nok", "ok"),
        (
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x\r\nok\r\n1\r\n!\r\n0\r\n\r\n",
            "ok!",
        ),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nnonsense\r\n", ""),
    ],
)
async def test_the_status_decides_however_sloppy_the_rest_is(data: bytes, output: str) -> None:
    async with site(data) as web:
        found = await ask(web.url)
        assert found.status is Status.PASSING, found.output
        assert found.output.partition(" Output: ")[2] == output


@pytest.mark.virtual_time
async def test_the_status_decides_though_the_body_never_ends() -> None:
    async with site(slow=b"HTTP/1.1 200 OK\r\n\r\nmore to come") as web:
        found = await ask(f"{web.url}slow", within=0.3)
    assert (found.status, found.output[-12:]) == (Status.PASSING, "more to come")


async def test_a_proxy_in_the_environment_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    async with site(answer("200 OK")) as web, site(answer("502 Bad Gateway")) as proxy:
        loopback = await Names().resolve("127.0.0.1", web.port)
        monkeypatch.setattr(Names, "resolve", AsyncMock(return_value=loopback))
        monkeypatch.setenv("HTTP_PROXY", proxy.url)
        await ask(f"http://shop.test:{web.port}/")

        Names.resolve.assert_awaited_once_with("shop.test", web.port)
    assert web.requests[0].startswith("GET / HTTP/1.1")
    assert not proxy.requests


@pytest.mark.parametrize(
    ("location", "host"),
    [
        ("/ok", "shop.test"),
        ("//127.0.0.1:{other}/ok", "shop.test"),
        ("http://127.0.0.1:{own}/ok", "127.0.0.1:{own}"),
        ("http://127.0.0.1:{other}/ok", "127.0.0.1:{other}"),
        ("http://127.0.0.1:{other}/again", "127.0.0.1:{other}"),
    ],
)
async def test_a_host_header_follows_only_relative_redirects(location: str, host: str) -> None:
    """The expected hosts are those that Consul 1.8.7 sends."""
    again = answer("302 Found", Location="/ok")
    async with site(answer("200 OK")) as web, site(answer("200 OK"), again=again) as other:
        ports = {"own": web.port, "other": other.port}
        web.paths["/"] = answer("302 Found", Location=location.format(**ports))
        await ask(web.url, Header={"host": ["shop.test"], "Token": ["s3cret"]})

    last = [*web.requests, *other.requests][-1]
    assert last.startswith(f"GET /ok HTTP/1.1\r\nHost: {host.format(**ports)}\r\n")
    assert "Token: s3cret" in last


async def test_redirects_to_other_hosts_are_followed_without_secrets() -> None:
    async with site(answer("200 OK", b"there")) as other:
        away = other.url.replace("127.0.0.1", "localhost")
        paths = {
            "here": answer("302 Found", Location="/ok"),
            "ok": answer("200 OK", b"fine"),
            "away": answer("302 Found", Location=away),
            "loop": answer("307 Again", Location="/loop"),
            "odd": answer("302 Found", Location="http://[x"),
            "file": answer("302 Found", Location="file:///etc/passwd"),
            "keep": answer("307 Again", Location=away),
        }
        async with site(answer("404 Not Found"), **paths) as web:
            secret = {"Token": ["s3cret"], "Accept": ["text/plain"]}
            url = web.url.replace("//", "//user:passw0rd@")
            assert (await ask(f"{url}here", Header=secret)).output.endswith("200 OK Output: fine")
            assert "Token: s3cret" in web.requests[-1]
            assert "Authorization" in web.requests[-1]
            for path, status, text in (
                ("away", Status.PASSING, "there"),
                ("loop", Status.CRITICAL, "stopped after 10 redirects"),
                ("odd", Status.CRITICAL, "302 Found Output: "),
                ("file", Status.CRITICAL, "302 Found Output: "),
            ):
                found = await ask(f"{url}{path}", Header=secret)
                assert (found.status, found.output.endswith(text)) == (status, True), found
            assert "s3cret" not in other.requests[0]
            assert "Authorization" not in other.requests[0]
            stays = await ask(f"{web.url}away", DisableRedirects=True)
            assert stays.output.endswith("302 Found Output: ")
            body = await ask(f"{web.url}keep", Method="POST", Body="s3cret")
            assert body.output.endswith("307 Again Output: ")
        assert len(other.requests) == 1


async def test_a_redirect_after_a_post_is_a_get_unless_it_says_otherwise() -> None:
    paths = {
        "a": answer("303 See Other", Location="/ok"),
        "b": answer("307 Again", Location="/ok"),
    }
    async with site(answer("200 OK"), **paths) as web:
        await ask(f"{web.url}a", Method="POST", Body="x")
        await ask(f"{web.url}b", Method="POST", Body="x")
        assert [request.split(" ")[0] for request in web.requests] == [
            "POST",
            "GET",
            "POST",
            "POST",
        ]


async def test_a_closed_connection_is_reported_as_eof() -> None:
    async def hang_up(reader: asyncio.StreamReader, _writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")

    async with serving(hang_up) as port:
        url = f"http://127.0.0.1:{port}/"
        assert await ask(url) == Result(Status.CRITICAL, f'Get "{url}": EOF')


async def test_a_server_without_tls_is_reported_as_a_tls_error() -> None:
    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(answer("400 Bad Request"))
        await reader.read()  # until the client closes

    async with serving(refuse) as port:
        result = await ask(f"https://127.0.0.1:{port}/")
    dialled = f"dial tcp 127.0.0.1:{port}: tls: "
    assert result.status is Status.CRITICAL
    assert re.search(f"{re.escape(dialled)}[A-Z_]+$", result.output), result.output


def test_an_invalid_certificate_is_reported_with_the_reason() -> None:
    error = ssl.SSLCertVerificationError(1, "certificate verify failed")
    error.verify_message = "certificate has expired"
    assert why_unreachable(error) == "tls: certificate has expired"
    assert why_unreachable(ssl.SSLError(8, "EOF occurred")) == "tls: EOF occurred"


async def test_neither_passwords_nor_headers_are_shown() -> None:
    async with site(answer("200 OK")) as web:
        url = web.url.replace("//", "//user:s3cret@")
        headers = {"X": ["t0ken"]}
        good = await ask(url, Header=headers)
    bad = await ask(url, Header=headers)
    for output in (good.output, bad.output):
        assert "s3cret" not in output
        assert "t0ken" not in output
        assert "//***@" in output
        assert "user" not in output
    assert "Authorization: Basic " in web.requests[0]


async def test_query_values_are_sent_but_redacted_even_when_echoed() -> None:
    query = "?api_key=s3cret5&format=json"
    async with site(answer("404 s3cret5", b"no json at /?api_key=s3cret5")) as web:
        url = f"{web.url}{query}"
        reached = await ask(url)
    missed = await ask(url)
    shown = f"{web.url}?api_key=***&format=***"
    assert reached.output == f"HTTP GET {shown}: 404 *** Output: no json at /?api_key=***"
    assert missed.output.startswith(f'Get "{shown}": dial tcp 127.0.0.1:')
    assert web.requests[0].startswith(f"GET /{query} HTTP/1.1")
