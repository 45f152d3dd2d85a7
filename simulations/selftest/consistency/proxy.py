"""A loopback TCP proxy that can stall traffic and drop etcd's responses."""

import asyncio
from contextlib import asynccontextmanager, closing, suppress
lazy from collections.abc import AsyncIterator, Callable

from simulations.local.agent import HOST

__all__ = ["Proxy"]

CHUNK = 65536


class Proxy:
    """Forwards `port` to `target`. Stalled data arrives late, as after a real partition.

    Args:
        port: where to listen.
        target: the port to connect to.
        is_cut: given the first bytes of a connection, whether it is stalled now.
        drops: whether to close a connection instead of passing on a transaction's response.
    """

    def __init__(
        self, port: int, target: int, is_cut: Callable[[bytes], bool], drops: Callable[[], bool]
    ) -> None:
        self._port, self._target = port, target
        self._is_cut, self._drops = is_cut, drops
        self._tasks: set[asyncio.Task[None]] = set()

    @asynccontextmanager
    async def listening(self) -> AsyncIterator[None]:
        """Accept connections, and close them all on exit."""
        server = await asyncio.start_server(self._accept, HOST, self._port)
        try:
            yield
        finally:
            server.close()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: writer.close())

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        first, in_transaction = b"", False

        async def copy(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            nonlocal first, in_transaction
            with closing(sink), suppress(OSError):
                while data := await source.read(CHUNK):
                    first = first or data
                    while self._is_cut(first):  # noqa: ASYNC110 - the condition is the caller's
                        await asyncio.sleep(0.1)
                    if sink is client and in_transaction and self._drops():
                        return
                    if data.startswith(b"POST "):
                        in_transaction = data.startswith(b"POST /v3/kv/txn")
                    sink.write(data)
                    await sink.drain()

        with suppress(OSError):
            responses, member = await asyncio.open_connection(HOST, self._target)
            with closing(member):
                await asyncio.gather(copy(requests, member), copy(responses, client))
