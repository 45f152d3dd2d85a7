"""A server that resets or closes a connection has failed, and the reason says so."""

import asyncio

import pytest

from agent.check_runners import grpc_call, tcp
from agent.check_runners.grpc_check import RpcError
from agent.net.dial import ClientTls, Dialer
from agent.net.http_client import AnswerError, Request, send
from agent.net.names import Names
from tests.support.resets import ResettingServer

pytestmark = pytest.mark.both_loops


async def test_a_reset_before_the_request_is_a_missing_answer():
    with ResettingServer() as server, pytest.raises(AnswerError, match="EOF"):
        async with send(server, Request("http://127.0.0.1/"), before=server.reset):
            pass


async def test_a_reset_before_a_grpc_call_means_unavailable():
    with ResettingServer() as server:
        streams = await server.connect_and_reset()

        with pytest.raises(RpcError, match=r"code = Unavailable .*reset by peer"):
            await grpc_call.call(*streams, *server.address, "")


async def test_a_close_during_the_tls_handshake_gives_a_reason():
    async def hang_up(reader, writer):
        await reader.read(65536)  # a close with unread data would be a reset
        writer.close()

    async with await asyncio.start_server(hang_up, "127.0.0.1", 0) as server:
        target = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        result = await tcp.connect(target, 30, Dialer(Names()), ClientTls(verify=False))

    reason = "tls: the server closed the connection during the handshake"
    assert (result.status, result.output) == ("critical", f"dial tcp {target}: {reason}")
