"""Clients of an agent that runs in the test's own process, as if another user had started them."""

import os

lazy import pytest

from agent.net.socket_owner import client_user

__all__ = ["STRANGER", "as_stranger"]

STRANGER = os.geteuid() + 4242


def as_stranger(monkeypatch: pytest.MonkeyPatch) -> None:
    """Attribute each client that the kernel finds to `STRANGER`. This needs no root."""

    def stranger(transport):
        return None if client_user(transport) is None else STRANGER

    monkeypatch.setattr("agent.acl.key_access.client_user", stranger)
