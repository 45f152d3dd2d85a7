"""The recorder's memory: two halves, each a checkpoint and the compressed steps that follow it.

When the newer half is full, the older one is dropped and a new one begins. ``record_size`` counts
compressed bytes.
"""

import zlib
from collections import deque

from gossip.errors import RecordError
from gossip.recording.format import MAX_VALUE, packer

__all__ = ["Ring"]

MIN_SIZE = 64 << 10
"""Smaller rings are rounded up to this, or they would take checkpoints all the time."""
CHUNK = 32 << 10
"""Bytes of steps that are compressed together."""
MAX_RATIO = 8
"""A chunk counts as at least 1/MAX_RATIO of its plain size, which bounds the work of saving."""


class Ring:
    """Holds about `size` bytes of steps, and two checkpoints.

    Attributes:
        full: the newer half is full, so `begin` is due.
        overdue: another chunk was added since then.
    """

    def __init__(self, size: int) -> None:
        self.full = self.overdue = False
        self._half = max(size, MIN_SIZE) // 2
        self._halves: deque[list[bytes]] = deque(maxlen=2)
        self._used = 0
        self._pending = bytearray()
        self._pack = packer()

    def begin(self, checkpoint: object, *, after_gap: bool) -> None:
        """Start a half. Steps before a gap cannot be continued, so they are dropped."""
        first = _compressed(packer()(checkpoint))
        if after_gap:
            self._halves.clear()
            self._pending.clear()
        elif self._pending:
            self._flush()
        self._halves.append([first])
        self._used, self.full, self.overdue = 0, False, False

    def add(self, step: object) -> None:
        """Append a step."""
        self._pending += self._pack(step)
        if len(self._pending) >= CHUNK:
            self._flush()

    def _flush(self) -> None:
        plain, self._pending = self._pending, bytearray()
        self._pack = packer()  # its buffer grows to the largest step
        chunk = _compressed(plain)
        self._halves[-1].append(chunk)
        self._used += max(len(chunk), len(plain) // MAX_RATIO)
        self.overdue, self.full = self.full, self._used >= self._half

    def chunks(self) -> list[bytes]:
        """Return the older checkpoint and all steps, compressed; nothing before `begin`."""
        if not self._halves:
            return []
        steps = [chunk for half in self._halves for chunk in half[1:]]
        return [self._halves[0][0], *steps, _compressed(self._pending)]


def _compressed(data: bytes | bytearray) -> bytes:
    if len(data) > MAX_VALUE:
        raise RecordError(f"{len(data)} bytes at once exceed the limit of {MAX_VALUE}")
    return zlib.compress(data, 1)
