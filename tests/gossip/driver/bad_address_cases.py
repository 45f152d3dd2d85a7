"""Sends to addresses that only the kernel may refuse. `test_own_networks.py` runs these."""

import asyncio
import socket
from typing import Any

import pytest

from gossip.wire.messages import Alive, Ping
from gossip.wire.packet import PacketCodec
from tests.gossip.driver import test_datagrams
lazy from gossip.driver.datagrams import Datagrams
lazy from tests.gossip.driver.conftest import StartNode

sender, receiver, received = test_datagrams.sender, test_datagrams.receiver, test_datagrams.received

BAD_ADDRESSES: list[Any] = [
    ("127.0.0.1", 0),
    ("127.0.0.1", -1),
    ("127.0.0.1", 65536),
    ("127.0.0.1", 2**40),
    ("::1", 7946),
    ("fe80::1%lo", 7946),
    ("255.255.255.255", 7946),
    ("240.0.0.1", 7946),
    ("no such host", 7946),
    ("", 7946),
]


@pytest.mark.parametrize("bad", BAD_ADDRESSES)
async def test_h1_h11_a_bad_address_is_counted_and_the_socket_goes_on(
    sender: Datagrams, receiver: Datagrams, bad: Any
) -> None:
    sender.send([(b"lost", bad)])
    sender.send([(b"arrives", ("127.0.0.1", receiver.port))])

    assert await received(receiver) == [b"arrives"]
    receiver.send([(b"back", ("127.0.0.1", sender.port))])
    assert await received(sender) == [b"back"]
    assert sum(sender.stats.values()) >= 1, "the refused packet is counted"


async def test_h3_send_error_for_one_peer_does_not_drop_packets_to_another(
    sender: Datagrams, receiver: Datagrams
) -> None:
    good = ("127.0.0.1", receiver.port)
    batch: list[Any] = []
    for index in range(50):
        batch += [(b"bad", BAD_ADDRESSES[index % len(BAD_ADDRESSES)]), (b"%d" % index, good)]

    sender.send(batch)

    assert await received(receiver, 50) == [b"%d" % i for i in range(50)]


async def test_h1_alive_messages_with_bad_addresses_leave_udp_answering(
    start_node: StartNode,
) -> None:
    cluster = await start_node("one")
    codec = PacketCodec(new_nonce=lambda: bytes(12))
    addresses = [
        b"", b"\x01", bytes(4), bytes(16), b"\xff" * 4, b"\xe0\x00\x00\x01", b"\x00\x01\x02\x03",
        b"\xf0\x00\x00\x01", b"\xff\x02" + bytes(13) + b"\x01", b"\xfe\x80" + bytes(13) + b"\x01",
        bytes(10) + b"\xff\xff" + bytes(4), b"x" * 5, b"x" * 17,
    ]  # fmt: skip
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setblocking(False)
        sock.bind(("127.0.0.1", 0))
        for index, addr in enumerate(addresses):
            for port in (0, 1, 65535):
                alive = Alive(1, f"bad-{index}-{port}", addr, port, b"", bytes((1, 5, 2, 2, 5, 5)))
                packet = codec.encode([alive.encode()])[0]
                sock.sendto(packet, cluster.local_address)

        async def acked() -> bytes:
            ping = codec.encode([Ping(77, "one").encode()])[0]
            while True:
                sock.sendto(ping, cluster.local_address)
                try:
                    async with asyncio.timeout(0.2):
                        data = await loop.sock_recv(sock, 2048)
                except TimeoutError:
                    continue
                if b"SeqNo\x4d" in data:
                    return data

        async with asyncio.timeout(5):
            assert await acked()
        # Gossip has been sent to the usable ones by now, and whatever failed was survived.
        assert cluster.node.stats["addresses_refused"] >= 25
