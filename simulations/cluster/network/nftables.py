"""Packet loss and cuts, implemented with nftables.

All rules of a namespace are in one table, which is replaced atomically.
"""

import socket
import struct
from dataclasses import dataclass
lazy from collections.abc import Iterable, Iterator, Sequence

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

__all__ = ["Among", "Rule", "packet_counts", "replace_rules"]

# The kernel's names and numbers, from linux/netfilter/nf_tables.h and linux/netfilter.h.
NFTA_TABLE_NAME = 1
NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME, NFTA_CHAIN_HOOK = 1, 3, 4
NFTA_CHAIN_POLICY, NFTA_CHAIN_TYPE = 5, 7
NFTA_HOOK_HOOKNUM, NFTA_HOOK_PRIORITY = 1, 2
NFTA_SET_TABLE, NFTA_SET_NAME, NFTA_SET_FLAGS = 1, 2, 3
NFTA_SET_KEY_TYPE, NFTA_SET_KEY_LEN, NFTA_SET_ID = 4, 5, 10
NFTA_SET_ELEM_LIST_TABLE, NFTA_SET_ELEM_LIST_SET = 1, 2
NFTA_SET_ELEM_LIST_ELEMENTS, NFTA_SET_ELEM_LIST_SET_ID = 3, 4
NFTA_LIST_ELEM, NFTA_SET_ELEM_KEY = 1, 1
NFTA_RULE_TABLE, NFTA_RULE_CHAIN, NFTA_RULE_EXPRESSIONS = 1, 2, 4
NFTA_EXPR_NAME, NFTA_EXPR_DATA, NFTA_COUNTER_PACKETS = 1, 2, 2
NFTA_DATA_VALUE, NFTA_DATA_VERDICT, NFTA_VERDICT_CODE = 1, 2, 1
NFTA_META_DREG, NFTA_META_KEY = 1, 2
NFTA_PAYLOAD_DREG, NFTA_PAYLOAD_BASE, NFTA_PAYLOAD_OFFSET, NFTA_PAYLOAD_LEN = 1, 2, 3, 4
NFTA_LOOKUP_SET, NFTA_LOOKUP_SREG, NFTA_LOOKUP_SET_ID, NFTA_LOOKUP_FLAGS = 1, 2, 4, 5
NFTA_NG_DREG, NFTA_NG_MODULUS, NFTA_NG_TYPE, NFTA_NG_OFFSET = 1, 2, 3, 4
NFTA_BYTEORDER_SREG, NFTA_BYTEORDER_DREG, NFTA_BYTEORDER_OP = 1, 2, 3
NFTA_BYTEORDER_LEN, NFTA_BYTEORDER_SIZE = 4, 5
NFTA_CMP_SREG, NFTA_CMP_OP, NFTA_CMP_DATA = 1, 2, 3
NFTA_IMMEDIATE_DREG, NFTA_IMMEDIATE_DATA = 1, 2
NFT_REG_VERDICT, NFT_REG_1 = 0, 1
NFT_META_OIF, NFT_META_L4PROTO = 5, 16
NFT_PAYLOAD_NETWORK_HEADER, NFT_PAYLOAD_TRANSPORT_HEADER = 1, 2
NFT_LOOKUP_F_INV, NFT_NG_RANDOM, NFT_BYTEORDER_HTON = 1, 1, 1
NFT_CMP_EQ, NFT_CMP_LT = 0, 2
NF_DROP, NF_ACCEPT = 0, 1
NF_INET_LOCAL_IN, NF_INET_FORWARD = 1, 2

_TABLE, _CHAIN = b"experiment\0", b"faults\0"
_IPV4_TYPE, _IPV4_SIZE = 7, 4
"""The number by which ``nft`` knows the type of an address, and its bytes."""
_SOURCE_OFFSET, _TARGET_OFFSET = 12, 16
"""Offsets of the addresses in an IPv4 header."""
_PORT_OFFSET, _PORT_SIZE = 2, 2
"""The destination port in a UDP or TCP header."""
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
    table = attribute(NFTA_TABLE_NAME, _TABLE)
    changes.add(NEW_TABLE, table)  # so that there is one to delete
    changes.add(DELETE_TABLE, table, flags=0)
    changes.add(NEW_TABLE, table)
    hook = NF_INET_LOCAL_IN if local else NF_INET_FORWARD
    changes.add(
        NEW_CHAIN,
        attribute(NFTA_CHAIN_TABLE, _TABLE),
        attribute(NFTA_CHAIN_NAME, _CHAIN),
        nest(NFTA_CHAIN_HOOK, number(NFTA_HOOK_HOOKNUM, hook), number(NFTA_HOOK_PRIORITY, 0)),
        number(NFTA_CHAIN_POLICY, NF_ACCEPT),
        attribute(NFTA_CHAIN_TYPE, b"filter\0"),
    )
    sets: dict[frozenset[str], int] = {}
    for rule in rules:
        for side in (rule.source, rule.target):
            if side is not None and side.addresses not in sets:
                identity = sets[side.addresses] = len(sets) + 1
                _add_set(changes, identity, side.addresses)
    written: list[Iterable[bytes]] = []
    if passing:
        written.append(_excepted(socket.if_nametoindex(passing)))
    written += [_judged(rule, sets) for rule in rules]
    for steps in written:
        changes.add(
            NEW_RULE,
            attribute(NFTA_RULE_TABLE, _TABLE),
            attribute(NFTA_RULE_CHAIN, _CHAIN),
            nest(NFTA_RULE_EXPRESSIONS, *steps),
            flags=CREATE | APPEND,
        )
    changes.commit()


def _add_set(changes: Transaction, identity: int, addresses: frozenset[str]) -> None:
    changes.add(
        NEW_SET,
        attribute(NFTA_SET_TABLE, _TABLE),
        attribute(NFTA_SET_NAME, _set_name(identity)),
        number(NFTA_SET_FLAGS, 0),
        number(NFTA_SET_KEY_TYPE, _IPV4_TYPE),
        number(NFTA_SET_KEY_LEN, _IPV4_SIZE),
        number(NFTA_SET_ID, identity),
    )
    if addresses:
        keys = (attribute(NFTA_DATA_VALUE, socket.inet_aton(ip)) for ip in sorted(addresses))
        elements = (nest(NFTA_LIST_ELEM, nest(NFTA_SET_ELEM_KEY, key)) for key in keys)
        changes.add(
            NEW_ELEMENTS,
            attribute(NFTA_SET_ELEM_LIST_TABLE, _TABLE),
            attribute(NFTA_SET_ELEM_LIST_SET, _set_name(identity)),
            nest(NFTA_SET_ELEM_LIST_ELEMENTS, *elements),
            number(NFTA_SET_ELEM_LIST_SET_ID, identity),
        )


def packet_counts() -> list[int]:
    """Return the packets that each rule has matched since `replace_rules`. Raises OSError."""
    return [
        int.from_bytes(field(field(step, NFTA_EXPR_DATA), NFTA_COUNTER_PACKETS))
        for rule in list_rules(socket.AF_INET, _TABLE)
        for step in fields(field(rule, NFTA_RULE_EXPRESSIONS), NFTA_LIST_ELEM)
        if field(step, NFTA_EXPR_NAME) == b"counter\0"
    ]


# Rules are lists of expressions, which read into a register, compare it and give a verdict.


def _excepted(interface: int) -> Iterator[bytes]:
    yield _load_meta(NFT_META_OIF)
    yield _compare(NFT_CMP_EQ, struct.pack("=I", interface))
    yield _verdict(NF_ACCEPT)


def _judged(rule: Rule, sets: dict[frozenset[str], int]) -> Iterator[bytes]:
    for side, offset in ((rule.source, _SOURCE_OFFSET), (rule.target, _TARGET_OFFSET)):
        if side is not None:
            identity = sets[side.addresses]
            yield _load_payload(NFT_PAYLOAD_NETWORK_HEADER, offset, _IPV4_SIZE)
            yield expression(
                b"lookup",
                attribute(NFTA_LOOKUP_SET, _set_name(identity)),
                number(NFTA_LOOKUP_SREG, NFT_REG_1),
                number(NFTA_LOOKUP_SET_ID, identity),
                number(NFTA_LOOKUP_FLAGS, NFT_LOOKUP_F_INV if side.all_but else 0),
            )
    if rule.port is not None:
        yield _load_payload(NFT_PAYLOAD_TRANSPORT_HEADER, _PORT_OFFSET, _PORT_SIZE)
        yield _compare(NFT_CMP_EQ, struct.pack(">H", rule.port))
    if rule.udp_only:
        yield _load_meta(NFT_META_L4PROTO)
        yield _compare(NFT_CMP_EQ, bytes([socket.IPPROTO_UDP]))
    if rule.rate < 1:
        below = struct.pack(">I", round(rule.rate * _CHANCES))
        yield expression(
            b"numgen",
            number(NFTA_NG_DREG, NFT_REG_1),
            number(NFTA_NG_MODULUS, _CHANCES),
            number(NFTA_NG_TYPE, NFT_NG_RANDOM),
            number(NFTA_NG_OFFSET, 0),
        )
        # The number is in host byte order, but cmp compares byte by byte.
        yield expression(
            b"byteorder",
            number(NFTA_BYTEORDER_SREG, NFT_REG_1),
            number(NFTA_BYTEORDER_DREG, NFT_REG_1),
            number(NFTA_BYTEORDER_OP, NFT_BYTEORDER_HTON),
            number(NFTA_BYTEORDER_LEN, len(below)),
            number(NFTA_BYTEORDER_SIZE, len(below)),
        )
        yield _compare(NFT_CMP_LT, below)
    yield expression(b"counter")
    if not rule.only_counts:
        yield _verdict(NF_DROP)


def _load_meta(key: int) -> bytes:
    return expression(b"meta", number(NFTA_META_KEY, key), number(NFTA_META_DREG, NFT_REG_1))


def _load_payload(base: int, offset: int, size: int) -> bytes:
    return expression(
        b"payload",
        number(NFTA_PAYLOAD_DREG, NFT_REG_1),
        number(NFTA_PAYLOAD_BASE, base),
        number(NFTA_PAYLOAD_OFFSET, offset),
        number(NFTA_PAYLOAD_LEN, size),
    )


def _compare(operation: int, value: bytes) -> bytes:
    return expression(
        b"cmp",
        number(NFTA_CMP_SREG, NFT_REG_1),
        number(NFTA_CMP_OP, operation),
        nest(NFTA_CMP_DATA, attribute(NFTA_DATA_VALUE, value)),
    )


def _verdict(code: int) -> bytes:
    verdict = nest(NFTA_DATA_VERDICT, number(NFTA_VERDICT_CODE, code))
    return expression(
        b"immediate",
        number(NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT),
        nest(NFTA_IMMEDIATE_DATA, verdict),
    )


def _set_name(identity: int) -> bytes:
    return b"addresses%d\0" % identity
