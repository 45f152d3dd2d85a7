"""Turns the recorder's memory into a file."""

import zlib
from itertools import chain
lazy from collections.abc import Sequence

from gossip.errors import RecordError
from gossip.recording.anonymous import Anonymizer
from gossip.recording.checkpoint import capture, restore
from gossip.recording.cleaning import Cleaner
from gossip.recording.format import unpack_all, write
from gossip.version import __version__

__all__ = ["export"]


def export(
    chunks: Sequence[bytes], *, epoch: float, paused: str, payloads: bool, anonymous: bool
) -> bytes:
    """Return the file for the result of `Ring.chunks`. This may run in any thread.

    `epoch` is the Unix time at the driver's time 0. `paused` says why the record ends early.
    """
    if payloads and anonymous:
        raise RecordError("an anonymous record cannot keep payloads, which may contain names")
    if not chunks:
        raise RecordError(f"nothing was recorded: {paused}")
    values = chain.from_iterable(unpack_all(zlib.decompress(chunk)) for chunk in chunks)
    cleaner = Cleaner(payloads=payloads, anonymous=anonymous)
    checkpoint = capture(restore(next(values), {}), cleaner.field)
    steps = map(cleaner.step, values)
    if anonymous:
        anonymizer = Anonymizer()
        checkpoint = capture(restore(checkpoint, {}), anonymizer.field)
        steps = map(anonymizer.step, steps)
    header = {"epoch": epoch, "paused": paused, "release": __version__}
    return write(chain((header, checkpoint), steps))
