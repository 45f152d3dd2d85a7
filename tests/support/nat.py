"""A NAT that rewrites source ports, built from one nftables rule.

Each new flow gets a random source port. Replies to that port are translated back, as on a home
router.
"""

import struct
lazy import socket

from simulations.local.nftables import (
    APPEND,
    CREATE,
    NEW_CHAIN,
    NEW_RULE,
    NEW_TABLE,
    Transaction,
    attribute,
    expression,
    nest,
    number,
)

__all__ = ["FIRST_PORT", "LAST_PORT", "rewrite_source_ports"]

FIRST_PORT, LAST_PORT = 61_000, 65_000
"""The range of rewritten source ports. It lies above Linux's ephemeral range."""
_POSTROUTING, _SRCNAT_PRIORITY = 4, 100
_SNAT = 0
_PROTO_SPECIFIED, _PROTO_RANDOM_FULLY = 0x2, 0x10
_FIRST, _LAST = 1, 2
"""The registers that hold the ports."""
_TABLE, _CHAIN = b"renumber\0", b"postrouting\0"


def rewrite_source_ports(family: socket.AddressFamily) -> None:
    """Rewrite the source port of every new flow in this network namespace.

    Call this only in a private namespace; see `simulations.local.namespace.isolate`.

    Raises:
        OSError: the kernel lacks NAT support, or permission is denied.
    """
    changes = Transaction(family)
    table = attribute(1, _TABLE)
    hook = nest(4, number(1, _POSTROUTING), number(2, _SRCNAT_PRIORITY))
    changes.add(NEW_TABLE, table)
    changes.add(NEW_CHAIN, table, attribute(3, _CHAIN), hook, attribute(7, b"nat\0"))
    changes.add(
        NEW_RULE, table, attribute(2, _CHAIN), nest(4, *_renumber(family)), flags=CREATE | APPEND
    )
    changes.commit()


def _renumber(family: int) -> list[bytes]:
    """``snat to :FIRST-LAST fully-random``."""
    return [
        _load(_FIRST, FIRST_PORT),
        _load(_LAST, LAST_PORT),
        expression(
            b"nat",
            number(1, _SNAT),
            number(2, family),
            number(5, _FIRST),
            number(6, _LAST),
            number(7, _PROTO_SPECIFIED | _PROTO_RANDOM_FULLY),
        ),
    ]


def _load(register: int, port: int) -> bytes:
    value = attribute(1, struct.pack(">H", port))
    return expression(b"immediate", number(1, register), nest(2, value))
