"""Stopping a server also closes connections that are still being accepted."""

import asyncio
import gc
import socket
lazy from collections.abc import Callable

import pytest
import uvloop

from gossip.system.sockets import bound_socket, stop_listening

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("turns", range(8))
@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_connection_being_accepted_is_closed(
    turns: int, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    async def stop_while_a_client_connects() -> None:
        listening = bound_socket(socket.SOCK_STREAM, "127.0.0.1", 0)
        server = await asyncio.start_server(
            lambda _, writer: writer.transport.abort(), sock=listening
        )
        with socket.create_connection(listening.getsockname()):
            for _ in range(turns):
                await asyncio.sleep(0)
            await stop_listening(server)

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(stop_while_a_client_connects())

    gc.collect()  # a socket that was not closed complains here, which is an error in these tests
