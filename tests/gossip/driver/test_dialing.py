"""Real sockets report why a connection was refused."""

import asyncio
import socket

import pytest

from gossip import Cluster, Config, JoinError, MemberUnavailableError
from gossip.system import dialing
from gossip.system.machine import Machine
from gossip.system.sockets import bound_socket
from tests.support.own_network import run_in_own_network
from tests.support.prerequisites import require_tun
from tests.support.resets import ResettingServer

pytestmark = pytest.mark.both_loops


async def test_a_closed_port_is_recognised(host):
    with (
        bound_socket(socket.SOCK_STREAM, host, 0) as closed,
        pytest.raises(dialing.PortClosedError),
    ):
        await dialing.connect(host, closed.getsockname()[1])


async def test_without_an_error_queue_the_cause_stays_unknown(monkeypatch):
    monkeypatch.setattr(socket, "IP_RECVERR", 9999)

    with (
        bound_socket(socket.SOCK_STREAM, "127.0.0.1", 0) as closed,
        pytest.raises(ConnectionRefusedError) as refusal,
    ):
        await dialing.connect(*closed.getsockname())

    assert refusal.type is ConnectionRefusedError


@pytest.mark.system
def test_a_rejecting_firewall_is_recognised():
    require_tun()
    run_in_own_network("hosts", "tests/gossip/driver/firewall_cases.py", within=100)


@pytest.mark.parametrize("side", ["dialing", "listening"])
async def test_a_connection_that_is_reset_as_it_opens_is_an_ordinary_failure(
    side, monkeypatch, caplog
):
    """Such a socket has no peer, so asyncio's transport has no `peername`."""
    real = asyncio.StreamWriter.get_extra_info

    def without_peer(writer, name, default=None):
        is_listening = real(writer, "sockname") == seed.local_address
        is_reset = name == "peername" and is_listening == (side == "listening")
        return None if is_reset else real(writer, name, default)

    async with (
        Cluster(Config.local("seed", bind="127.0.0.1", port=0)) as seed,
        Cluster(Config.local("joiner", bind="127.0.0.1", port=0)) as joiner,
    ):
        monkeypatch.setattr(asyncio.StreamWriter, "get_extra_info", without_peer)
        with pytest.raises(JoinError):
            await joiner.join([f"127.0.0.1:{seed.local_address[1]}"])

    assert not [record for record in caplog.records if record.exc_info]


async def test_a_reset_before_the_first_write_fails_a_join_or_a_call(monkeypatch, caplog):
    async with (
        Cluster(Config.local("one", bind="127.0.0.1", port=0)) as one,
        Cluster(Config.local("two", bind="127.0.0.1", port=0)) as two,
    ):
        seeds = [f"127.0.0.1:{two.local_address[1]}"]
        await one.join(seeds)

        with ResettingServer() as server:
            monkeypatch.setattr(Machine, "connect", server.connect_and_reset)
            with pytest.raises(JoinError, match="reset"):
                await one.join(seeds)
            with pytest.raises(MemberUnavailableError, match="no connection"):
                await one.ask("two", "anything")

    assert not [record for record in caplog.records if record.exc_info]
