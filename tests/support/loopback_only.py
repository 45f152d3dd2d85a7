"""Fails a test that resolves, dials or sends to anything but loopback or a namespace of its own.

It sees Python's `socket` module in the test's process, but neither uvloop nor other programs.
"""

import os
from contextlib import suppress
from pathlib import Path

import pytest

from simulations.virtual.fence import lower_fence, raise_fence

__all__ = ["OWN_NETWORK", "loopback_guard", "loopback_only"]

OWN_NETWORK = "GOSSIP_TESTS_OWN_NETWORK"
"""The variable by which `tests.support.own_network` tells its tests that they are isolated."""

_LOCAL = {"", "::", "::1", "0.0.0.0"}
_ROUTE_PROBES = {("192.0.2.1", 9), ("2001:db8::1", 9)}
"""`gossip.system.sockets` connects a UDP socket to these to read the routing table. Nothing is sent."""


def _namespace() -> Path | None:
    with suppress(OSError):
        return Path("/proc/thread-self/ns/net").readlink()
    return None


class _Guard:
    """Uses the fence of the virtual loop, which asks about every destination."""

    def __init__(self) -> None:
        self.refused: list[str] = []
        self._shared = _namespace()

    def note_real_use(self) -> None:
        pass

    def refuses(self, host: str, port: object = None) -> bool:
        local = host in _LOCAL or (host.startswith("127.") and host[-1].isdigit())
        if local or (host, port) in _ROUTE_PROBES or _namespace() != self._shared:
            return False
        host.encode("idna")  # a name that fails here never reaches the resolver
        self.refused.append(host)
        raise OSError(None, f"tests may not reach {host}")


@pytest.fixture(scope="session")
def loopback_guard():
    guard = _Guard()
    if OWN_NETWORK not in os.environ:
        raise_fence(guard)
    yield guard
    lower_fence(guard)


@pytest.fixture(autouse=True)
def loopback_only(loopback_guard):
    """Fail afterwards, because the code under test may have handled the error."""
    yield
    refused, loopback_guard.refused = loopback_guard.refused, []
    assert not refused, f"reached for {refused}: use loopback, a stub or tests.support.own_network"
