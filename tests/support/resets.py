"""A peer that resets a connection, at a moment that the test chooses."""

import asyncio
import socket
import struct
from contextlib import suppress


def reset(sock):
    """Close a socket with a reset."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sock.close()


class ResettingServer:
    """A port on loopback. `connect` opens streams to it, and `reset` ends them."""

    def __enter__(self):
        self._listening = socket.create_server(("127.0.0.1", 0))
        self.address = self._listening.getsockname()
        return self

    def __exit__(self, *_):
        self._listening.close()

    async def connect(self, *_):
        """Stands in for a function that dials."""
        reader, self._writer = await asyncio.open_connection(*self.address)
        return reader, self._writer

    async def reset(self):
        """Reset the connection, and wait until the loop has closed the client's transport."""
        reset(self._listening.accept()[0])
        with suppress(ConnectionResetError):
            await self._writer.wait_closed()

    async def connect_and_reset(self, *_):
        """Stands in for a function that dials, when the reset comes before the first write."""
        streams = await self.connect()
        await self.reset()
        return streams
