"""Runs in its own network namespace, where a TUN device rejects every SYN with ICMP."""

import asyncio
import fcntl
import os
import socket
import struct

import pytest

from gossip.system.dialing import FilteredError, connect
from tests.support import internals
from tests.support.own_network import ip

TUNSETIFF, TUN_WITHOUT_HEADER = 0x400454CA, 0x1001


def checksum(data):
    return struct.pack("!H", -int.from_bytes(data) % 0xFFFF)


def port_unreachable(packet):
    body = bytes(4) + packet
    if packet[0] >> 4 == 4 and packet[9] == socket.IPPROTO_TCP:
        addresses = packet[16:20] + packet[12:16]
        icmp = b"\3\3" + checksum(b"\3\3" + body) + body
        head = struct.pack("!HHIBB", 0x4500, 20 + len(icmp), 0, 64, socket.IPPROTO_ICMP)
        return head + checksum(head + addresses) + addresses + icmp
    if packet[0] >> 4 == 6 and packet[6] == socket.IPPROTO_TCP:
        addresses, size = packet[24:40] + packet[8:24], 4 + len(body)
        pseudo = addresses + struct.pack("!II", size, socket.IPPROTO_ICMPV6)
        icmp = b"\1\4" + checksum(pseudo + b"\1\4" + body) + body
        return struct.pack("!IHBB", 6 << 28, size, socket.IPPROTO_ICMPV6, 64) + addresses + icmp
    return None


@pytest.fixture(autouse=True)
async def firewall():
    def reject():
        if answer := port_unreachable(os.read(device, 2048)):
            os.write(device, answer)

    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wall", TUN_WITHOUT_HEADER))
    ip("link set wall up", "addr add 10.9.0.1/24 dev wall", "addr add fd09::1/64 dev wall nodad")
    asyncio.get_running_loop().add_reader(device, reject)
    yield
    asyncio.get_running_loop().remove_reader(device)
    os.close(device)


@pytest.mark.parametrize("address", ["10.9.0.2", "fd09::2", "::ffff:10.9.0.2"])
async def test_icmp_is_not_taken_for_a_closed_port(address):
    with pytest.raises(FilteredError):
        await asyncio.wait_for(connect(address, 7946), 30)


async def test_the_core_learns_of_the_firewall(start_node):
    cluster = await start_node("one")
    done = asyncio.Event()
    (exchange,) = cluster.node.join([("10.9.0.2", 7946)], internals.clock(cluster)())
    exchange.on_done(lambda *_: done.set())

    await asyncio.wait_for(done.wait(), 30)

    assert (exchange.refused, exchange.filtered, exchange.port_closed) == (True, True, False)
