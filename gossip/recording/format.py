"""The file format of a record.

    MAGIC | version byte | zlib(header, checkpoint, step, step, ...)     each a msgpack value

A *step* is one input: its name, the number of its exchange or 0, the driver's time followed by the
other arguments, and its *effects* in order. An effect is something that the node read, sent or decided:

    ("packet", messages, sealed, dropped parts)      a datagram, decrypted and decompressed
    ("stream", message, sealed, skipped records)     a whole TCP message, likewise
    ("refused", layer)                               either of them could not be unwrapped
    ("admit", reason)                                the application's verdict on new members
    ("receipt", state, exit[, stderr[, newer]])      this member's receipt for an event
    ("sent", messages, address)                      an outgoing datagram
    ("dial", kind, address, number)                  an outgoing connection
    ("accepted", number)                             an incoming connection
    ("change", fields)                               a change of status; see `gossip.recording.changes`

The header is a map with ``epoch``, ``paused`` and ``release``; see `gossip.recording.record.Record`.
Every version keeps this container and these keys, so that any release can list any record. Only the
release that made a record runs it, because a changed core would replay a history that never happened.
"""

import zlib
from io import BytesIO
from typing import Any
lazy from collections.abc import Callable, Iterable, Iterator

import msgpack

from gossip.errors import RecordError

__all__ = ["ADDRESS_INPUTS", "Effect", "Step", "packer", "read", "unpack_all", "write"]

MAGIC = b"gossip record\n"
VERSION = 4
"""Raised when the layout of checkpoints or steps changes, not when the core does."""
FIRST_WITH_CHANGES = 4
"""Earlier versions store only the changes of status that their checkpoint holds."""
MAX_FILE = 64 << 20
MAX_CONTENT = 192 << 20
"""Most bytes in a file after decompression."""
MAX_VALUE = 16 << 20
"""Most bytes in one step or checkpoint."""
MAX_ITEMS = 1 << 18
"""Most items in one array or map."""
ADDRESS_INPUTS = ("move", "replace_address")
"""The steps whose bytes are an address instead of a payload."""

type Effect = tuple[Any, ...]
type Step = tuple[str, int, tuple[Any, ...], tuple[Effect, ...]]


def packer() -> Callable[[object], bytes]:
    """Return a function that encodes one value."""
    pack: Callable[[object], bytes] = msgpack.Packer(unicode_errors="surrogateescape").pack
    return pack


def unpack_all(data: bytes) -> Iterator[Any]:
    """Decode consecutive values. Arrays become tuples."""
    unpacker = msgpack.Unpacker(
        BytesIO(data),
        use_list=False,
        unicode_errors="surrogateescape",
        max_buffer_size=MAX_VALUE,
        max_array_len=MAX_ITEMS,
        max_map_len=MAX_ITEMS,
        max_ext_len=0,
    )
    try:
        while unpacker.tell() < len(data):
            yield unpacker.unpack()
    except ValueError, msgpack.UnpackException:
        raise RecordError("the record is damaged: a value is malformed or too large") from None


def write(values: Iterable[object]) -> bytes:
    """Return a file of these values."""
    pack, compressor = packer(), zlib.compressobj()
    data = bytearray((*MAGIC, VERSION))
    for value in values:
        data += compressor.compress(pack(value))
    return bytes(data + compressor.flush())


def read(data: bytes) -> Iterator[Any]:
    """Verify a file's size and checksum, and return its values.

    Raises:
        RecordError: the file is refused.
    """
    if not data.startswith(MAGIC) or data == MAGIC:
        raise RecordError("this is not a record; make one with `gossip record save FILE`")
    if len(data) > MAX_FILE:
        raise RecordError(f"the record exceeds the limit of {MAX_FILE} bytes")
    expander = zlib.decompressobj()
    try:
        content = expander.decompress(data[len(MAGIC) + 1 :], MAX_CONTENT + 1)
    except zlib.error:
        raise RecordError("the record is damaged: it does not decompress") from None
    if len(content) > MAX_CONTENT:
        raise RecordError(f"the record expands beyond the limit of {MAX_CONTENT} bytes")
    if not expander.eof or expander.unused_data:
        raise RecordError("the record is damaged: it is truncated or has trailing bytes")
    return unpack_all(content)
