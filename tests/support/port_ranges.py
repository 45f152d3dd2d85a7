"""Consecutive ports, for programs that count up from a first one."""

import contextlib

lazy from simulations.local.ports import Ports

_TRIES = 200


def take_range(ports: Ports, count: int) -> range:
    """Reserve consecutive ports, or raise OSError if none of many random ranges is free."""
    for _ in range(_TRIES):
        first = ports.take()
        with contextlib.suppress(OSError):
            for port in range(first + 1, first + count):
                ports.take_exactly(port)
            return range(first, first + count)
    raise OSError(f"no {count} free ports in a row found")
