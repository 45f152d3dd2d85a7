"""Prerequisites of tests, such as genuine peers. A missing one skips a test, or fails it in CI."""

from __future__ import annotations

import os
from typing import NoReturn

import pytest

from simulations.peers import PeerMissingError, find_peer

__all__ = ["missing", "require"]


def require(peer: str) -> str:
    """Return the peer's binary. Without it, skip the test, or fail if INTEROP=required."""
    try:
        return find_peer(peer)
    except PeerMissingError as error:
        missing(str(error))


def missing(reason: str) -> NoReturn:
    """Skip the test for a missing prerequisite, or fail if INTEROP=required."""
    if os.environ.get("INTEROP") == "required":
        pytest.fail(f"INTEROP=required, but {reason}", pytrace=False)
    pytest.skip(reason)
