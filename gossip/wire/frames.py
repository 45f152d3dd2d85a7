"""Frames: the messages of a connection that carries more than one in each direction.

A frame is an ordinary user message on a stream. It is never compressed, and its length has four
bytes, so its first `HEAD_SIZE` bytes tell where it ends.
"""

from typing import Final

from gossip.errors import WireError
from gossip.wire.limits import FRAME_MAX
from gossip.wire.messages import MessageType
from gossip.wire.serf import SerfMessage, decode_serf
lazy from gossip.wire.stream import StreamCodec

__all__ = ["HEAD_SIZE", "decode_frame", "encode_frame", "frame_size"]

_PLAIN: Final = b"\x08\x81\xaaUserMsgLen\xce"
HEAD_SIZE: Final = len(_PLAIN) + 4
_SEALED_HEAD_SIZE: Final = 5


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
        size = _SEALED_HEAD_SIZE + int.from_bytes(head[1:_SEALED_HEAD_SIZE])
    if not HEAD_SIZE <= size <= FRAME_MAX:
        raise WireError(f"this is no frame of at most {FRAME_MAX} bytes", layer="frame")
    return size


def decode_frame(codec: StreamCodec, frame: bytes) -> SerfMessage:
    """Return the message in a whole frame. A `StreamReader` would copy it several times more.

    Raises:
        WireError: it is refused.
    """
    if frame[0] == MessageType.ENCRYPT and codec.keyring:
        header = frame[:_SEALED_HEAD_SIZE]
        frame = codec.keyring.decrypt(frame[_SEALED_HEAD_SIZE:], header + codec.label_bytes)
    elif codec.keyring and codec.verify_incoming:
        raise WireError("the frame is not encrypted", layer="encrypt")
    if not frame.startswith(_PLAIN) or frame_size(frame[:HEAD_SIZE]) != len(frame):
        raise WireError("the frame holds no plain user message", layer="frame")
    return decode_serf(frame[HEAD_SIZE:])
