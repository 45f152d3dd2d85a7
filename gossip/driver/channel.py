"""A channel: a kept connection that carries the calls of one member to another.

The node sees only the ping that opens it. Calls therefore take none of its connection slots, and
they are not in its flight record. `gossip.wire.ask` describes the messages.
"""

import asyncio
lazy from collections.abc import Callable

from gossip.errors import WireError
from gossip.system.sockets import write_if_open
from gossip.wire.ask import AskAnswer, AskRequest
from gossip.wire.frames import HEAD_SIZE, decode_frame, encode_frame, frame_size
from gossip.wire.limits import STREAM_SLICE
lazy from gossip.wire.stream import StreamCodec

__all__ = ["IDLE_TIMEOUT", "MAX_CHANNELS", "Channel"]

MAX_CHANNELS = 256
"""Channels that a member keeps in each direction. The longest idle one makes room for another."""
IDLE_TIMEOUT = 30.0
"""A caller closes a channel that it has not used for one to two such periods, in seconds."""
BATCH = 16
"""Messages read before yielding to the event loop."""


class Channel:
    """One end of a channel.

    Channels that share `pacing` handle, all together, one large frame or one batch of small ones
    per round of the event loop. The node therefore gets its turns during a flood.

    Attributes:
        session: what every message must repeat.
        received: the number of messages read.
    """

    def __init__(
        self,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
        codec: StreamCodec,
        session: bytes,
        pacing: asyncio.Lock,
    ) -> None:
        self.session = session
        self.received = 0
        self._reader = reader
        self._writer = writer
        self._codec = codec
        self._pacing = pacing
        self._timer: asyncio.TimerHandle | None = None
        self.turn = asyncio.Lock()
        """Held around `room` and `write`, so that at most one large frame is buffered."""

    def has_room(self, size: int) -> bool:
        """Whether `size` bytes may be written at once, without `turn` and `room`."""
        if size > STREAM_SLICE or self.turn.locked() or self._writer.is_closing():
            return False
        return not self._writer.transport.get_write_buffer_size()

    async def room(self, size: int = 0) -> None:
        """Wait until the peer has taken most of what was written, and `size` bytes may follow.

        Raises:
            OSError: the connection is broken.
        """
        if size > STREAM_SLICE:
            await self._pace()
        if not self._writer.is_closing():
            await self._writer.drain()
        if self._writer.is_closing():
            raise ConnectionResetError("the connection is closed")

    def write(self, message: AskRequest | AskAnswer) -> None:
        """Send a message without waiting."""
        write_if_open(self._writer, encode_frame(self._codec, message.encode()))

    async def read[M: (AskRequest, AskAnswer)](self, kind: type[M]) -> M:
        """Return the next message.

        Raises:
            EOFError, OSError: the connection has ended.
            WireError: the message is refused.
        """
        head = await self._reader.readexactly(HEAD_SIZE)
        rest = await self._reader.readexactly(frame_size(head) - HEAD_SIZE)
        if len(rest) > STREAM_SLICE or self.received % BATCH == BATCH - 1:
            await self._pace()
        message = decode_frame(self._codec, head + rest)
        if not isinstance(message, kind) or message.session != self.session:
            raise WireError("ask: the message does not belong to this channel", layer="ask")
        self.received += 1
        return message

    async def _pace(self) -> None:
        async with self._pacing:
            await asyncio.sleep(0)

    def later(self, delay: float, call: Callable[..., None], *arguments: object) -> None:
        """Call a function after a delay, unless the channel is closed before."""
        self._timer = asyncio.get_running_loop().call_later(delay, call, *arguments)

    def close(self) -> None:
        """Close without waiting for a peer that does not read."""
        if self._timer is not None:
            self._timer.cancel()
        if self._writer.is_closing():
            return
        if self._writer.transport.get_write_buffer_size():
            self._writer.transport.abort()
        else:
            self._writer.close()
