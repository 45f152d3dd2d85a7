"""Packet loss and cuts, implemented with nftables.

All rules of a namespace are in one table, which is replaced atomically.
"""

from __future__ import annotations

import socket
import struct
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from simulations.local.nftables import (
    APPEND,
    CREATE,
    DELETE_TABLE,
    NEW_CHAIN,
    NEW_ELEMENTS,
    NEW_RULE,
    NEW_SET,
    NEW_TABLE,
    Transaction,
    attribute,
    expression,
    field,
    fields,
    list_rules,
    nest,
    number,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

__all__ = ["Among", "Rule", "packet_counts", "replace_rules"]

_DROP, _ACCEPT = 0, 1
_INPUT, _FORWARD = 1, 2
_TABLE, _CHAIN = b"experiment\0", b"faults\0"
_REGISTER: Final = 1
_SOURCE_OFFSET, _TARGET_OFFSET = 12, 16
"""Offsets of the addresses in an IPv4 header."""
_OUT_INTERFACE, _L4_PROTOCOL = 5, 16
"""Keys of ``meta``."""
_CHANCES = 1_000_000
"""The resolution of loss rates."""


@dataclass(frozen=True, slots=True)
class Among:
    """A set of IPv4 addresses, or its complement."""

    addresses: frozenset[str]
    all_but: bool = False


@dataclass(frozen=True, slots=True)
class Rule:
    """Drops packets from `source` to `target` with probability `rate`. None matches any address."""

    source: Among | None = None
    target: Among | None = None
    udp_only: bool = False
    rate: float = 1.0
    port: int | None = None
    """Limits the rule to this destination port."""
    only_counts: bool = False
    """The packets are counted, and go on to the next rule."""


def replace_rules(rules: Sequence[Rule], *, passing: str = "", local: bool = False) -> None:
    """Replace the rules for packets that this network namespace forwards.

    Packets leaving through interface `passing` are exempt, since they are filtered on return.
    With `local`, the rules apply to the packets that the namespace receives, as on its loopback.

    Raises:
        OSError: the kernel rejected the change. The previous rules stay in force.
    """
    changes = Transaction(socket.AF_INET)
    table = attribute(1, _TABLE)
    changes.add(NEW_TABLE, table)  # so that there is one to delete
    changes.add(DELETE_TABLE, table, flags=0)
    changes.add(NEW_TABLE, table)
    hook = nest(4, number(1, _INPUT if local else _FORWARD), number(2, 0))
    changes.add(
        NEW_CHAIN,
        table,
        attribute(3, _CHAIN),
        hook,
        number(5, _ACCEPT),
        attribute(7, b"filter\0"),
    )
    sets: dict[frozenset[str], int] = {}
    for rule in rules:
        for side in (rule.source, rule.target):
            if side is not None and side.addresses not in sets:
                identity = sets[side.addresses] = len(sets) + 1
                name = _set_name(identity)
                changes.add(
                    NEW_SET,
                    table,
                    attribute(2, name),
                    number(3, 0),
                    number(4, 7),
                    number(5, 4),
                    number(10, identity),
                )
                if side.addresses:
                    elements = [
                        nest(1, nest(1, attribute(1, socket.inet_aton(ip))))
                        for ip in sorted(side.addresses)
                    ]
                    changes.add(
                        NEW_ELEMENTS,
                        attribute(1, _TABLE),
                        attribute(2, name),
                        nest(3, *elements),
                        number(4, identity),
                    )
    written: list[Iterable[bytes]] = []
    if passing:
        written.append(_excepted(socket.if_nametoindex(passing)))
    written += [_judged(rule, sets) for rule in rules]
    for steps in written:
        changes.add(
            NEW_RULE,
            table,
            attribute(2, _CHAIN),
            nest(4, *steps),
            flags=CREATE | APPEND,
        )
    changes.commit()


def packet_counts() -> list[int]:
    """Return the packets that each rule has matched since `replace_rules`. Raises OSError."""
    return [
        int.from_bytes(field(field(step, 2), 2))
        for rule in list_rules(socket.AF_INET, _TABLE)
        for step in fields(field(rule, 4), 1)
        if field(step, 1) == b"counter\0"
    ]


# Rules are lists of expressions, which read into a register, compare it and give a verdict.


def _excepted(interface: int) -> Iterator[bytes]:
    yield expression(b"meta", number(2, _OUT_INTERFACE), number(1, _REGISTER))
    yield _equals(struct.pack("=I", interface))
    yield _verdict(_ACCEPT)


def _judged(rule: Rule, sets: dict[frozenset[str], int]) -> Iterator[bytes]:
    for side, offset in ((rule.source, _SOURCE_OFFSET), (rule.target, _TARGET_OFFSET)):
        if side is not None:
            identity = sets[side.addresses]
            yield expression(
                b"payload", number(1, _REGISTER), number(2, 1), number(3, offset), number(4, 4)
            )
            yield expression(
                b"lookup",
                attribute(1, _set_name(identity)),
                number(2, _REGISTER),
                number(4, identity),
                number(5, int(side.all_but)),
            )
    if rule.port is not None:  # bytes 2 and 3 of the UDP or TCP header
        yield expression(b"payload", number(1, _REGISTER), number(2, 2), number(3, 2), number(4, 2))
        yield _equals(struct.pack(">H", rule.port))
    if rule.udp_only:
        yield expression(b"meta", number(2, _L4_PROTOCOL), number(1, _REGISTER))
        yield _equals(bytes([socket.IPPROTO_UDP]))
    if rule.rate < 1:
        below = struct.pack(">I", round(rule.rate * _CHANCES))
        yield expression(
            b"numgen", number(1, _REGISTER), number(2, _CHANCES), number(3, 1), number(4, 0)
        )
        # The number is in host byte order, but cmp compares byte by byte.
        yield expression(
            b"byteorder",
            number(1, _REGISTER),
            number(2, _REGISTER),
            number(3, 1),
            number(4, 4),
            number(5, 4),
        )
        yield expression(b"cmp", number(1, _REGISTER), number(2, 2), nest(3, attribute(1, below)))
    yield expression(b"counter")
    if not rule.only_counts:
        yield _verdict(_DROP)


def _equals(value: bytes) -> bytes:
    return expression(b"cmp", number(1, _REGISTER), number(2, 0), nest(3, attribute(1, value)))


def _verdict(code: int) -> bytes:
    return expression(b"immediate", number(1, 0), nest(2, nest(2, number(1, code))))


def _set_name(identity: int) -> bytes:
    return b"addresses%d\0" % identity
