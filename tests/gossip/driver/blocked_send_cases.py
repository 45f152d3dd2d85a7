"""Runs in its own network namespace, whose firewall and routes can refuse outgoing packets."""

import asyncio
import socket
from collections import Counter
from contextlib import closing, contextmanager

import pytest

from gossip.driver.datagrams import Datagrams
from gossip.system.machine import Machine
from simulations.local.nftables import (
    DELETE_TABLE,
    NEW_CHAIN,
    NEW_TABLE,
    Transaction,
    attribute,
    nest,
    number,
)
from tests.support.own_network import ip

OUTPUT_HOOK, DROP = 3, 0


@contextmanager
def firewall():
    """``chain output { type filter hook output priority 0; policy drop; }``."""
    table = attribute(1, b"wall\0")
    hook = nest(4, number(1, OUTPUT_HOOK), number(2, 0))
    name, kind = attribute(3, b"output\0"), attribute(7, b"filter\0")
    changes = Transaction(socket.AF_INET)
    changes.add(NEW_TABLE, table)
    changes.add(NEW_CHAIN, table, name, hook, number(5, DROP), kind)
    changes.commit()
    try:
        yield
    finally:
        changes = Transaction(socket.AF_INET)
        changes.add(DELETE_TABLE, table, flags=0)
        changes.commit()


@pytest.fixture
async def datagrams():
    opened = Datagrams(Counter())
    await opened.open(Machine(), "127.0.0.1", 0)
    yield opened
    opened.close()


async def echo(datagrams):
    """Send a packet to the socket itself. That collects the errors of the earlier ones."""
    datagrams.send([(b"last", ("127.0.0.1", datagrams.port))])
    async with asyncio.timeout(10):
        return [data for data, _ in await datagrams.receive()]


async def test_each_refused_packet_is_counted_once(datagrams):
    with firewall():
        datagrams.send([(b"refused", ("127.0.0.1", datagrams.port))] * 100)

    assert await echo(datagrams) == [b"last"]
    assert datagrams.stats == {"socket_errors": 100, "sends_blocked": 100}


@pytest.mark.parametrize("route", ["blackhole", "unreachable", "prohibit", "throw"])
@pytest.mark.parametrize("target", ["10.9.0.7", "fd09::7"])
async def test_each_packet_that_a_route_refuses_is_counted_once(route, target):
    ip(f"route replace {route} {target}")
    datagrams = Datagrams(Counter())
    await datagrams.open(Machine(), "::", 0)

    with closing(datagrams):
        datagrams.send([(b"refused", (target, 7946))] * 150)

        assert await echo(datagrams) == [b"last"]
    assert datagrams.stats == {"socket_errors": 150, "send_errors": 150}


async def test_a_packet_to_a_closed_port_is_no_failed_send(datagrams):
    datagrams.send([(b"unheard", ("127.0.0.1", 7946))] * 100)

    assert await echo(datagrams) == [b"last"]
    assert not datagrams.stats
