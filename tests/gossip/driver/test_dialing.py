"""Real sockets report why a connection was refused."""

import socket

import pytest

from gossip.system import dialing
from gossip.system.sockets import bound_socket
from tests.support import internals
from tests.support.own_network import run_in_own_network


@pytest.mark.parametrize("ip", ["127.0.0.1", "::1"])
async def test_a_closed_port_is_recognised(ip):
    with bound_socket(socket.SOCK_STREAM, ip, 0) as closed, pytest.raises(dialing.PortClosedError):
        await dialing.connect(ip, closed.getsockname()[1])


async def test_without_an_error_queue_the_cause_stays_unknown(monkeypatch):
    monkeypatch.setitem(
        internals.recverr_options(dialing), socket.AF_INET, (socket.IPPROTO_IP, 9999)
    )

    with (
        bound_socket(socket.SOCK_STREAM, "127.0.0.1", 0) as closed,
        pytest.raises(ConnectionRefusedError) as refusal,
    ):
        await dialing.connect(*closed.getsockname())

    assert refusal.type is ConnectionRefusedError


def test_a_rejecting_firewall_is_recognised():
    run_in_own_network("hosts", "tests/gossip/driver/firewall_cases.py", within=100)
