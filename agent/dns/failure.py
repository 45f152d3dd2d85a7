"""The answer to a query that could not be processed. It needs no codec, which may fail to load."""

import struct

__all__ = ["server_failure"]

_HEADER = 12
_QR, _ECHOED, _SERVFAIL = 0x8000, 0x7910, 2
_MAX_LABEL = 63
_OPT, _EDE = b"\0\0\x29", 15


def server_failure(query: bytes, reason: str) -> bytes | None:
    """Return SERVFAIL, with `reason` if the client has EDNS. Return None if this is no query."""
    end, flags = _HEADER, int.from_bytes(query[2:4], "big")
    while end < len(query) and 0 < query[end] <= _MAX_LABEL:
        end += 1 + query[end]
    if flags & _QR or end + 5 > len(query) or query[end]:
        return None
    end += 5  # the root label, the type and the class
    opt = b""
    if query.startswith(_OPT, end):
        text = reason.encode()
        opt = _OPT + struct.pack("!HI4H", 512, 0, len(text) + 6, _EDE, len(text) + 2, 0) + text
    header = struct.pack("!5H", _QR | flags & _ECHOED | _SERVFAIL, 1, 0, 0, bool(opt))
    return query[:2] + header + query[_HEADER:end] + opt
