"""POST requests to servers and etcd, against a scripted server."""

import asyncio
import re
import socket
from contextlib import asynccontextmanager, closing, suppress
from itertools import chain, repeat

import aiohttp
import pytest

from agent.net import posting
from simulations.local.ports import Ports
from simulations.local.wait import eventually

pytestmark = pytest.mark.both_loops

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@asynccontextmanager
async def answering(*responses):
    """Yield a function that posts and reads one piece, and the requests of each connection.

    The last response repeats. None closes the connection.
    """
    accepted, tasks, script = [], [], chain(responses, repeat(responses[-1]))

    async def serve(reader, writer):
        tasks.append(asyncio.current_task())
        accepted.append(requests := [])
        with closing(writer), suppress(EOFError, ConnectionError):
            while True:
                requests.append(await reader.readuntil(b"body"))
                if (response := next(script)) is None:
                    break
                writer.write(response)

    async def post(body=b"body", **headers):
        async with posting.post(session, url, body, headers=headers) as response:
            return response.status, await response.content.readany()

    async with await asyncio.start_server(serve, "127.0.0.1", 0, limit=1 << 22) as server:
        url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/x"
        async with posting.new_session(posting.TcpPool(limit=1)) as session:
            yield post, accepted
        await asyncio.gather(*tasks)


@pytest.mark.parametrize(
    ("response", "connections"),
    [
        (OK, 1),
        (b"HTTP/1.1 100 Continue\r\n\r\n" + OK, 1),
        (OK.replace(b"OK", b"OK\r\nConnection: close"), 2),
        (OK.replace(b": 2", b": 3"), 2),
        (OK + OK.replace(b"ok", b"no"), 2),
    ],
)
async def test_a_connection_is_reused_only_after_exactly_one_response(response, connections):
    async with answering(response) as (post, accepted):
        assert [await post(), await post()] == [(200, b"ok")] * 2
        assert len(accepted) == connections


async def test_a_malformed_response_is_not_quoted_and_frees_its_connection():
    async with answering(b"secret\r\n\r\n") as (post, _):
        for _ in range(2):
            with pytest.raises(aiohttp.ClientError, match=r"^malformed HTTP response$"):
                await post()


async def test_a_header_with_a_line_break_is_not_sent():
    async with answering(OK) as (post, accepted):
        with pytest.raises(ValueError, match="control character"):
            await post(Authorization="a\r\nb: c")
    assert not any(accepted)


async def test_a_request_is_not_resent_when_a_reused_connection_breaks():
    async with answering(OK, None, OK) as (post, accepted):
        await post()
        with pytest.raises(aiohttp.ServerDisconnectedError):
            await post()
    assert [len(requests) for requests in accepted] == [2]


async def test_redirects_cookies_compression_and_proxies_are_ignored(monkeypatch):
    headers = b"307 Moved\r\nLocation: /y\r\nSet-Cookie: a=b\r\nContent-Encoding: gzip"
    with Ports() as ports:
        monkeypatch.setenv("http_proxy", f"http://127.0.0.1:{ports.take()}")
        monkeypatch.setenv("no_proxy", "")
        async with answering(OK.replace(b"200 OK", headers)) as (post, accepted):
            assert [await post(), await post()] == [(307, b"ok")] * 2
    ((first, second),) = accepted
    assert first == second
    assert re.findall(rb"\n([\w-]+):", first) == [b"Host", b"Content-Length"]


async def test_a_large_body_is_sent_without_a_warning():
    async with answering(OK) as (post, _):
        assert await post(bytes(1 << 21) + b"body") == (200, b"ok")


async def test_a_cancelled_request_does_not_wait_for_a_stalled_peer():
    transports, connected = [], asyncio.Event()

    class Pool(posting.TcpPool):
        async def connect(self, *args, **options):
            connection = await super().connect(*args, **options)
            transports.append(connection.transport)
            connected.set()
            return connection

    async def post():
        async with posting.post(session, url, bytes(1 << 25)):
            pass

    with socket.create_server(("127.0.0.1", 0)) as stalled:
        url = f"http://127.0.0.1:{stalled.getsockname()[1]}/"
        async with posting.new_session(Pool()) as session:
            request = asyncio.create_task(post())
            await connected.wait()
            await eventually(transports[0].get_write_buffer_size, within=10, what="data is unsent")
            request.cancel()
            await asyncio.wait([request])
            assert transports[0].get_write_buffer_size() == 0


async def test_a_socket_that_connects_to_itself_counts_as_refused():
    with Ports() as ports:
        port = ports.take()
        async with posting.new_session(posting.TcpPool(local_addr=("127.0.0.1", port))) as session:
            with pytest.raises(aiohttp.ClientConnectorError, match="refused"):
                async with posting.post(session, f"http://127.0.0.1:{port}/", b""):
                    pass
