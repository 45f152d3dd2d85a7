"""Parses queries. Those of stub resolvers are read here, and all others by dnspython."""

import struct
from typing import NamedTuple
lazy from collections.abc import Sequence

from dns.edns import ECSOption
from dns.exception import DNSException
from dns.flags import EDNSFlag
from dns.message import from_wire
from dns.name import Name
from dns.rdataclass import RdataClass
from dns.rdatatype import RdataType
lazy from dns.edns import Option

from agent.config.dns import MAX_UDP, PLAIN_UDP

__all__ = ["HEADER", "Query", "parse_query"]

HEADER = struct.Struct(">6H")
"""The ID, the flags, and the number of entries in each of the four sections."""

_DO = int(EDNSFlag.DO)
_MAX_LABEL = 63
_BARE_OPT = struct.Struct(">3sHxBHH")  # owner and type, payload, version, flags, length of options


class Query(NamedTuple):
    """What we need of a query.

    Attributes:
        edns: the version, or -1 without EDNS.
        payload: the size of a UDP answer that both sides can handle.
        edns_flags: those that the answer repeats (RFC 3225, section 3).
    """

    name: Name
    type: RdataType
    kind: RdataClass
    edns: int
    payload: int
    edns_flags: int
    subnet: Sequence[Option]


def parse_query(data: bytes) -> Query | None:
    """Parse a query that has a whole header. Return None if it is damaged or has not one question."""
    try:
        return _parse_plain(data) or _parse_any(data)
    except DNSException, ValueError:
        return None


def _parse_plain(data: bytes) -> Query | None:
    """Parse one uncompressed question and perhaps EDNS without options. Else return None."""
    labels, at = [], HEADER.size
    while at < len(data) and 0 < data[at] <= _MAX_LABEL:
        start, at = at + 1, at + 1 + data[at]
        labels.append(data[start:at])
    fields, opt = data[at : at + 5], data[at + 5 :]
    if len(fields) < 5 or fields[0] or HEADER.unpack_from(data)[2:] != (1, 0, 0, bool(opt)):
        return None
    edns, payload, flags = -1, 0, 0
    if opt:
        if len(opt) != _BARE_OPT.size:
            return None
        head, payload, edns, flags, length = _BARE_OPT.unpack(opt)
        if length or int.from_bytes(head) != RdataType.OPT:
            return None
    asked, kind = RdataType(int.from_bytes(fields[1:3])), RdataClass(int.from_bytes(fields[3:]))
    return Query(Name([*labels, b""]), asked, kind, edns, _usable(payload), flags & _DO, [])


def _parse_any(data: bytes) -> Query | None:
    message = from_wire(data)
    subnet = [
        ECSOption(one.address, one.srclen, 0)
        for one in message.options
        if isinstance(one, ECSOption)
    ]
    if len(message.question) != 1:
        return None
    (asked,) = message.question
    payload, flags = _usable(message.payload), int(message.ednsflags) & _DO
    return Query(asked.name, asked.rdtype, asked.rdclass, message.edns, payload, flags, subnet[:1])


def _usable(payload: int) -> int:
    return min(max(payload, PLAIN_UDP), MAX_UDP)
