"""Builds DNS records, and knows their sizes so that an answer can be trimmed before it is packed."""

import re
import struct
import time
from typing import NamedTuple
lazy from collections.abc import Callable, Mapping, Sequence

from dns.name import Name
from dns.rdata import GenericRdata
from dns.rdataclass import IN
from dns.rdataset import from_rdata
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.CNAME import CNAME
from dns.rdtypes.ANY.NS import NS
from dns.rdtypes.ANY.PTR import PTR
from dns.rdtypes.ANY.SOA import SOA
from dns.rdtypes.ANY.TXT import TXT
from dns.rdtypes.IN.SRV import SRV
lazy from dns.rdata import Rdata
lazy from dns.rdataset import Rdataset

lazy from agent.config.dns import DnsConfig
lazy from agent.dns.hosts import Host

__all__ = [
    "Entry",
    "Record",
    "address",
    "name_of",
    "pointer",
    "record",
    "service",
    "soa",
    "target_of",
    "texts",
]

_LABEL = re.compile(r"[A-Za-z0-9_-]{1,63}")
_MAX_NAME = 253
_MAX_TTL = 2**31 - 1
_FIELDS = struct.Struct(">HHIH")
_POINTERS: Mapping[RdataType, Callable[..., Rdata]] = {
    RdataType.CNAME: CNAME,
    RdataType.NS: NS,
    RdataType.PTR: PTR,
}


class Record(NamedTuple):
    """One record.

    Attributes:
        owner: its name; None is the name that was asked.
        size: at most this many bytes, if the owner is compressed to a pointer.
        packed: all that follows the owner, without compression.
        target: the name at the end of a SRV record.
    """

    owner: Name | None
    data: Rdataset
    size: int
    packed: bytes
    target: Name | None = None


class Entry(NamedTuple):
    """A record of the answer, with the additional records that stay or go with it.

    Attributes:
        texts: further additional records, which are the first to be left out.
    """

    answer: Record
    extras: Sequence[Record] = ()
    texts: Sequence[Record] = ()


def name_of(text: str) -> Name | None:
    """Return a host name as an absolute name, or None if resolvers would reject it."""
    labels = text.removesuffix(".").split(".")
    if len(text.removesuffix(".")) > _MAX_NAME or not all(map(_LABEL.fullmatch, labels)):
        return None
    return Name([*labels, ""])


def record(owner: Name | None, ttl: float, data: Rdata, target: Name | None = None) -> Record:
    """Return a record. The TTL is rounded down into the valid range."""
    wire, seconds = data.to_wire() or b"", _seconds(ttl)
    # A record that is too long for its length field fits into no answer.
    packed = _FIELDS.pack(data.rdtype, data.rdclass, seconds, len(wire) & 0xFFFF) + wire
    return Record(owner, from_rdata(seconds, data), 2 + len(packed), packed, target)


def address(owner: Name | None, ttl: float, ip: bytes) -> Record:
    """Return the A or AAAA record of a packed address."""
    return record(owner, ttl, GenericRdata(IN, RdataType.A if len(ip) == 4 else RdataType.AAAA, ip))


def pointer(kind: RdataType, owner: Name | None, ttl: float, target: Name) -> Record:
    """Return a CNAME, NS or PTR record."""
    return record(owner, ttl, _POINTERS[kind](IN, kind, target))


def texts(owner: Name | None, ttl: float, meta: Mapping[str, str]) -> list[Record]:
    """Return a TXT record for each entry of a node's metadata."""
    found = []
    for key, value in meta.items():
        text = value if key.lower().startswith("rfc1035-") else f"{key}={value}"
        data = text.encode(errors="replace")
        strings = [data[start : start + 255] for start in range(0, len(data) or 1, 255)]
        found.append(record(owner, ttl, TXT(IN, RdataType.TXT, strings)))
    return found


def target_of(host: Host, suffix: str) -> Name | None:
    """Return the name that leads to a host's address. `suffix` is the datacenter and the domain."""
    if not host.ip:
        return name_of(host.address)
    by_node = None if host.is_own_address else name_of(f"{host.node}.node.{suffix}")
    return by_node or name_of(f"{host.ip.hex()}.addr.{suffix}")


def service(host: Host, ttl: float, suffix: str, *, with_meta: bool) -> Entry | None:
    """Return a host's SRV record and its target's records, or None if it has no valid name."""
    target = target_of(host, suffix)
    if target is None or not 0 <= host.port <= 0xFFFF:
        return None
    # In generic form the target is not compressed. RFC 2782 forbids that, and Go's resolver minds.
    weight = min(max(host.weight, 0), 0xFFFF)
    data = SRV(IN, RdataType.SRV, 1, weight, host.port, target).to_generic()
    node = name_of(f"{host.node}.node.{suffix}")
    return Entry(
        record(None, ttl, data, target),
        [address(target, ttl, host.ip)] if host.ip else [],
        texts(node, ttl, host.meta) if with_meta and node else [],
    )


def soa(owner: Name | None, domain: str, settings: DnsConfig) -> Record:
    """Return the SOA record of a domain. Its TTL is how long resolvers keep a negative answer."""
    times = (settings.soa_refresh, settings.soa_retry, settings.soa_expire, settings.soa_min_ttl)
    server, mailbox = (Name([first, *domain.split("."), ""]) for first in ("ns", "hostmaster"))
    data = SOA(IN, RdataType.SOA, server, mailbox, int(time.time()), *map(_seconds, times))
    return record(owner, settings.soa_min_ttl, data)


def _seconds(value: float) -> int:
    return int(min(max(value, 0), _MAX_TTL))
