"""POST requests on aiohttp's pool, against a scripted server."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress

import aiohttp
import pytest

from agent.net.post_target import PostTarget
from simulations.local.ports import Ports

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@asynccontextmanager
async def answering(response):
    """Yield a function that posts and reads one piece, and the accepted connections."""
    accepted = []

    async def serve(reader, writer):
        accepted.append(asyncio.current_task())
        with closing(writer), suppress(EOFError, ConnectionError):
            while await reader.readuntil(b"Content-Length: 4\r\n\r\nbody"):
                writer.write(response)

    async def post(**headers):
        async with target.post(pool, headers, b"body") as (status, content):
            return status, await content.readany()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        target = PostTarget(f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/x")
        async with aiohttp.TCPConnector(limit=1) as pool:
            yield post, accepted
        await asyncio.gather(*accepted)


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
        with pytest.raises(ValueError, match="unprintable"):
            await post(Authorization="a\r\nb: c")
        assert not accepted


async def test_a_socket_that_connects_to_itself_counts_as_refused():
    with Ports() as ports:
        port = ports.take()
        async with aiohttp.TCPConnector(local_addr=("127.0.0.1", port)) as pool:
            with pytest.raises(aiohttp.ClientConnectorError, match="refused"):
                async with PostTarget(f"http://127.0.0.1:{port}/").post(pool, {}, b""):
                    pass
