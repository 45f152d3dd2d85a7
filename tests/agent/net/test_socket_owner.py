"""The kernel names the owner of a client's socket, but only while the connection is open."""

import asyncio
import errno
import os
import socket
import struct
from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest

from agent.net.socket_owner import can_tell_owners, client_user
from tests.support.prerequisites import require_ipv6

pytestmark = pytest.mark.both_loops


@asynccontextmanager
async def connection(bind="127.0.0.1", dial="127.0.0.1"):
    """Yield a client's socket, and the accepted transport, which does not notice a close."""
    is_v6 = ":" in bind
    family = socket.AF_INET6 if is_v6 else socket.AF_INET
    with (
        socket.create_server((bind, 0), family=family, dualstack_ipv6=is_v6) as listener,
        socket.create_connection((dial, listener.getsockname()[1])) as client,
    ):
        loop = asyncio.get_running_loop()
        transport, _ = await loop.connect_accepted_socket(asyncio.Protocol, listener.accept()[0])
        try:
            yield client, transport
        finally:
            transport.abort()
            await asyncio.sleep(0)


@pytest.mark.parametrize(
    ("bind", "dial"),
    [
        ("127.0.0.1", "127.0.0.1"),
        ("127.0.0.2", "127.0.0.2"),
        ("::1", "::1"),
        ("::ffff:127.0.0.1", "127.0.0.1"),
        ("127.0.0.1", "::ffff:127.0.0.1"),
        ("::ffff:127.0.0.1", "::ffff:127.0.0.1"),
    ],
)
async def test_the_owner_is_found_in_each_address_family(bind, dial):
    if ":" in bind + dial:
        require_ipv6()
    async with connection(bind, dial) as (_, transport):
        assert client_user(transport) == os.geteuid()


async def test_the_owner_of_a_socket_that_is_bound_to_a_device_is_found():
    async with connection() as (client, transport):
        client.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"lo")
        assert client_user(transport) == os.geteuid()


async def test_a_closed_socket_is_not_taken_for_roots():
    async with connection() as (client, transport):
        client.close()
        assert client_user(transport) is None


async def test_a_later_connection_with_the_same_ports_does_not_vouch_for_a_reset_one():
    async with connection() as (client, transport):
        own, peer = client.getsockname(), client.getpeername()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        with socket.create_connection(peer, source_address=own):
            assert client_user(transport) is None


async def test_a_failed_lookup_names_nobody(monkeypatch):
    async with connection() as (_, transport):
        monkeypatch.setattr(
            "gossip.system.netlink.ask", Mock(side_effect=OSError(errno.EMFILE, ""))
        )
        assert client_user(transport) is None


@pytest.mark.parametrize(
    ("code", "has_lookup"),
    [(errno.ENOENT, False), (errno.EAFNOSUPPORT, False), (errno.EMFILE, True)],
)
def test_only_a_lasting_error_shows_that_the_system_has_no_lookup(monkeypatch, code, has_lookup):
    monkeypatch.setattr("gossip.system.netlink.ask", Mock(side_effect=OSError(code, "")))
    assert can_tell_owners.__wrapped__() is has_lookup
