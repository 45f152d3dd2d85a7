"""A netlink client for nftables, because the ``nft`` command is often not installed.

Attribute names and numbers follow ``linux/netfilter/nf_tables.h``.
"""

import os
import socket
import struct
lazy from collections.abc import Iterator

__all__ = [
    "APPEND", "CREATE", "DELETE_TABLE", "NEW_CHAIN", "NEW_ELEMENTS", "NEW_RULE", "NEW_SET", "NEW_TABLE",
    "Transaction", "attribute", "expression", "field", "fields", "list_rules", "nest", "number",
]  # fmt: skip

NEW_TABLE, DELETE_TABLE, NEW_CHAIN, NEW_RULE, NEW_SET, NEW_ELEMENTS = 0, 2, 3, 6, 9, 12
CREATE, APPEND = 0x400, 0x800
ANSWER_WITHIN = 5.0
"""Seconds."""
_NETLINK_NETFILTER = 12
_SUBSYSTEM = 10
_BEGIN, _END = 0x10, 0x11
_GET_RULE = 7
_REQUEST, _ACK, _DUMP = 0x1, 0x4, 0x300
_ERROR, _DONE = 2, 3
_NESTED = 0x8000


class Transaction:
    """An atomic batch of rule changes for one address family in this network namespace."""

    def __init__(self, family: int) -> None:
        self._family = family
        self._messages = [_message(_BEGIN, 0, group=_SUBSYSTEM)]

    def add(self, kind: int, *attributes: bytes, flags: int = CREATE) -> None:
        """Append a change to the batch."""
        self._messages.append(
            _message(
                _SUBSYSTEM << 8 | kind,
                len(self._messages),
                *attributes,
                flags=flags | _ACK,
                family=self._family,
            )
        )

    def commit(self) -> None:
        """Apply the batch. If the kernel rejects it, raise OSError and change nothing."""
        last = len(self._messages) - 1
        end = _message(_END, len(self._messages), group=_SUBSYSTEM)
        with _connect() as kernel:
            kernel.send(b"".join([*self._messages, end]))
            while not confirms(kernel.recv(1 << 16), last):
                pass


def list_rules(family: int, table: bytes) -> Iterator[bytes]:
    """Yield the attributes of each rule of a table, in order. Raises OSError."""
    with _connect() as kernel:
        request = attribute(1, table)
        kernel.send(_message(_SUBSYSTEM << 8 | _GET_RULE, 1, request, flags=_DUMP, family=family))
        while True:
            answer = kernel.recv(1 << 16)
            while answer:
                size, kind, _, _, _, error = struct.unpack_from("=IHHIIi", answer)
                if kind in {_ERROR, _DONE}:
                    if error:
                        raise OSError(-error, f"nftables: {os.strerror(-error)}")
                    return
                yield answer[20:size]
                answer = answer[size + 3 & ~3 :]


def fields(data: bytes, wanted: int) -> Iterator[bytes]:
    """Decode netlink attributes, and yield the content of those of one kind."""
    while data:
        size, kind = struct.unpack_from("=HH", data)
        if kind & ~_NESTED == wanted:
            yield data[4:size]
        data = data[size + 3 & ~3 :]


def field(data: bytes, wanted: int) -> bytes:
    """Return the content of the first attribute of a kind, or nothing."""
    return next(fields(data, wanted), b"")


def _connect() -> socket.socket:
    kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    kernel.settimeout(ANSWER_WITHIN)
    return kernel


def confirms(answer: bytes, last: int) -> bool:
    """Return whether `answer` acknowledges message `last`. Raise OSError if any message failed."""
    while len(answer) >= 20:
        size, kind, _, numbered, _, error = struct.unpack_from("=IHHIIi", answer)
        if kind == _ERROR and error:
            raise OSError(-error, f"nftables: {os.strerror(-error)}")
        if kind == _ERROR and numbered == last:
            return True
        answer = answer[size + 3 & ~3 :]
    return False


def attribute(kind: int, data: bytes) -> bytes:
    """Encode a netlink attribute."""
    return struct.pack("=HH", 4 + len(data), kind) + data + bytes(-len(data) % 4)


def nest(kind: int, *attributes: bytes) -> bytes:
    """Encode a nested attribute."""
    return attribute(kind | _NESTED, b"".join(attributes))


def number(kind: int, value: int) -> bytes:
    """Encode a 32-bit integer attribute."""
    return attribute(kind, struct.pack(">I", value))


def expression(name: bytes, *data: bytes) -> bytes:
    """Encode one expression of a rule: a load, comparison, packet change or verdict."""
    return nest(1, attribute(1, name + b"\0"), nest(2, *data))


def _message(
    kind: int, numbered: int, *attributes: bytes, flags: int = 0, family: int = 0, group: int = 0
) -> bytes:
    body = struct.pack(">BBH", family, 0, group) + b"".join(attributes)
    return struct.pack("=IHHII", 16 + len(body), kind, _REQUEST | flags, numbered, 0) + body
