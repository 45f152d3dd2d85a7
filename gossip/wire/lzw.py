"""LZW as memberlist compresses with it: least significant bit first, codes of 9 to 12 bits.

This is GIF's variant with 8-bit literals, without TIFF's early width change. `compress` matches
Go's ``compress/lzw``. It is the most expensive step in handling a packet,
so outgoing compression is optional.
"""

from typing import Final

from gossip.errors import WireError

__all__ = ["Decompressor", "compress", "decompress"]

_CLEAR: Final = 256
_END: Final = 257
_WIDTH_MAX: Final = 12
_FULL: Final = 1 << _WIDTH_MAX  # table entries
_LITERALS: Final = [bytes((value,)) for value in range(256)]
_CHUNK: Final = 64  # input bytes between output size checks; each can expand to 4 KiB


class Decompressor:
    """Decompresses in steps of bounded work, so that a large state does not hold up the caller.

    Args:
        data: the complete compressed bytes.
        limit: largest output in bytes; beyond it `WireError` is raised.
    """

    def __init__(self, data: bytes, limit: int) -> None:
        self.finished = False
        self.produced = 0
        self._data = data
        self._limit = limit
        self._position = 0
        self._bits = 0
        self._bit_count = 0
        self._width = 9
        self._table = [*_LITERALS, b"", b""]
        self._previous = b""

    def step(self, max_output: int, max_input: int = 8192) -> bytes:
        """Decompress until about `max_output` bytes came out or `max_input` were read.

        Sets `finished` at the end marker; what follows it is ignored.

        Raises:
            WireError: the input ends early, has an impossible code or expands beyond the limit.
        """
        data, position = self._data, self._position
        last = min(position + max_input, len(data))
        out = bytearray()
        while position < last and not self.finished and len(out) < max_output:
            chunk = data[position : min(position + _CHUNK, last)]
            self._expand(chunk, position, out)
            position += len(chunk)
            if self.produced + len(out) > self._limit:
                raise WireError(
                    f"compressed data expands to more than the limit of {self._limit} bytes",
                    layer="compress",
                    offset=position,
                )
        self._position = position
        self.produced += len(out)
        if not self.finished and position >= len(data):
            raise WireError(
                "compressed data ends before its end marker", layer="compress", offset=position
            )
        return bytes(out)

    def _expand(self, chunk: bytes, position: int, out: bytearray) -> None:
        """Decode the codes that end in `chunk` and append the result to `out`."""
        self._bits |= int.from_bytes(chunk, "little") << self._bit_count
        self._bit_count += 8 * len(chunk)
        while self._bit_count >= self._width and not self.finished:
            code = self._expand_run(out)
            size = len(self._table)
            if code is None:
                self._width = min(size.bit_length(), _WIDTH_MAX)
            elif code == _CLEAR:
                self._width, self._previous = 9, b""
                del self._table[258:]
            elif code == _END:
                self.finished = True
            else:
                raise WireError(
                    f"compressed data has the code {code} where {size} is the next free one",
                    layer="compress",
                    offset=position + len(chunk) - 1 - self._bit_count // 8,
                )

    def _expand_run(self, out: bytearray) -> int | None:
        """Decode buffered codes of one width. Stop after one that has no bytes, and return it.

        The length of the run is known in advance, which keeps all counting out of the loop.
        """
        table, previous, bits, width = self._table, self._previous, self._bits, self._width
        mask = (1 << width) - 1
        count = self._bit_count // width
        if room := mask + 1 - len(table):  # a full table stays as it is until it is cleared
            count = min(count, room)
        for shift in range(0, count * width, width):
            code = bits >> shift & mask
            try:
                entry = table[code]
            except IndexError:  # a code may name the entry that it is about to add
                entry = previous + previous[:1] if code == len(table) else b""
            if not entry:
                break
            out += entry
            if previous and room:
                table.append(previous + _LITERALS[entry[0]])
            previous = entry
        self._previous = previous
        self._bits >>= shift + width
        self._bit_count -= shift + width
        return None if entry else code


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress small data in one call.

    Raises:
        WireError: the data is damaged or expands beyond `limit` bytes.
    """
    decompressor = Decompressor(data, limit)
    out = decompressor.step(limit + 1, len(data))
    assert decompressor.finished  # noqa: S101 - anything else has raised
    return out


def compress(data: bytes) -> bytes:
    """Compress as Go does, byte for byte."""
    out = bytearray()
    bits, bit_count, width = _CLEAR, 9, 9
    table: dict[int, int] = {}  # by a code and the byte that follows it
    last_code, overflow = 257, 512
    code = data[0] if data else -1
    for byte in data[1:]:
        key = code * 256 + byte
        if key in table:
            code = table[key]
            continue
        bits |= code << bit_count
        bit_count += width
        last_code += 1
        if last_code == overflow:
            width += 1
            overflow *= 2
        if last_code == _FULL - 1:
            bits |= _CLEAR << bit_count
            bit_count += width
            width, last_code, overflow = 9, 257, 512
            table.clear()
        else:
            table[key] = last_code
        code = byte
        if bit_count >= 256:
            whole = bit_count // 8
            out += (bits & ((1 << 8 * whole) - 1)).to_bytes(whole, "little")
            bits >>= 8 * whole
            bit_count -= 8 * whole
    if code >= 0:
        bits |= code << bit_count
        bit_count += width
        last_code += 1
        if last_code == overflow:
            width += 1
        if last_code == _FULL - 1:
            bits |= _CLEAR << bit_count
            bit_count += width
            width = 9
    bits |= _END << bit_count
    bit_count += width
    out += bits.to_bytes((bit_count + 7) // 8, "little")
    return bytes(out)
