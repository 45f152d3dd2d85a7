"""Frames: the messages of a connection that carries more than one in each direction.

A frame is an ordinary user message on a stream. It is never compressed, and its length has four
bytes, so its first `HEAD_SIZE` bytes tell where it ends.
"""

from __future__ import annotations

from typing import Final

from gossip.errors import WireError
from gossip.wire.limits import FRAME_MAX
from gossip.wire.messages import MessageType, UserMessage
from gossip.wire.serf import SerfMessage, decode_serf
from gossip.wire.stream import StreamCodec, StreamReader

__all__ = ["HEAD_SIZE", "decode_frame", "encode_frame", "frame_size"]

_PLAIN: Final = b"\x08\x81\xaaUserMsgLen\xce"
HEAD_SIZE: Final = len(_PLAIN) + 4


def encode_frame(codec: StreamCodec, message: bytes) -> bytes:
    """Wrap an encoded Serf message."""
    plain = _PLAIN + len(message).to_bytes(4) + message
    return codec.encode(plain, dialer=False, may_compress=False)


def frame_size(head: bytes) -> int:
    """Return the size of the frame that starts with these `HEAD_SIZE` bytes.

    Raises:
        WireError: it is no frame, or too large.
    """
    size = 0
    if head.startswith(_PLAIN):
        size = HEAD_SIZE + int.from_bytes(head[len(_PLAIN) : HEAD_SIZE])
    elif head and head[0] == MessageType.ENCRYPT:
        size = 5 + int.from_bytes(head[1:5])
    if not HEAD_SIZE <= size <= FRAME_MAX:
        raise WireError(f"this is no frame of at most {FRAME_MAX} bytes", layer="frame")
    return size


def decode_frame(codec: StreamCodec, frame: bytes) -> SerfMessage:
    """Return the message in a whole frame.

    Raises:
        WireError: it is refused.
    """
    reader, message = StreamReader(codec, dialer=True), None
    reader.feed(frame)
    while reader.busy and "compress-lzw" not in reader.layers:
        message = reader.read()
    if not isinstance(message, UserMessage) or "compress-lzw" in reader.layers:
        raise WireError("the frame holds no plain user message", layer="frame")
    return decode_serf(message.payload)
