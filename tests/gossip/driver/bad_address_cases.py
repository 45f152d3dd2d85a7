"""Sends to addresses that only the kernel may refuse. `test_own_networks.py` runs these."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import pytest

from tests.gossip.driver import test_datagrams
from tests.support.loopback_only import needs_own_network

if TYPE_CHECKING:
    from gossip.datagrams import Datagrams

pytestmark = needs_own_network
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
    assert sum(sender._stats.values()) >= 1, "the refused packet is counted"


async def test_h3_send_error_for_one_peer_does_not_drop_packets_to_another(
    sender: Datagrams, receiver: Datagrams
) -> None:
    good = ("127.0.0.1", receiver.port)
    batch: list[Any] = []
    for index in range(50):
        batch += [(b"bad", BAD_ADDRESSES[index % len(BAD_ADDRESSES)]), (b"%d" % index, good)]

    sender.send(batch)

    assert await received(receiver, 50) == [b"%d" % i for i in range(50)]
