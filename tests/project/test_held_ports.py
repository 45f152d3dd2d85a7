"""The port of a stopped agent goes to no other test."""

import socket

import pytest

from gossip import Cluster, Config
from tests.support.forwarding import server


async def test_a_closed_port_refuses_connections_and_is_not_free():
    async with server("one", "dc1") as one:
        closed = [one.port, one.server_port, one.agent.cluster.local_member().port]

    for port in closed:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port))
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind(("127.0.0.1", port))


async def test_a_member_can_restart_at_its_port():
    async with Cluster(Config.local("a", bind="127.0.0.1", port=0)) as first:
        port = first.local_member().port

    async with Cluster(Config.local("a", bind="127.0.0.1", port=port)) as second:
        assert second.local_member().port == port
