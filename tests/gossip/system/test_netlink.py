"""A malformed reply is an `OSError`, which every caller handles."""

import struct
import sys
from ipaddress import ip_address
from unittest.mock import MagicMock

import pytest

from gossip.system import netlink
from gossip.system.interfaces import interface_addresses

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="netlink is Linux's")

ERROR, DONE, LINK, ROUTE, NEIGHBOR, OTHER = 2, 3, 16, 24, 28, 99


def message(kind, body=b"", length=None):
    return struct.pack("=IHHII", 16 + len(body) if length is None else length, kind, 0, 1, 0) + body


@pytest.fixture
def kernel(monkeypatch):
    """Sets the datagrams that a netlink socket receives."""
    sock = MagicMock()
    sock.__enter__.return_value = sock
    monkeypatch.setattr("socket.socket", lambda *_: sock)
    return lambda *datagrams: setattr(sock.recv, "side_effect", datagrams)


@pytest.mark.parametrize(
    "reply",
    [
        message(OTHER, length=0),
        message(ROUTE, bytes(12), length=15),
        message(ROUTE, bytes(12), length=200),
        message(OTHER) + b"abc",
        b"",
        message(ERROR, b"a"),
        message(ROUTE, b"a"),
        message(ROUTE, bytes(12) + struct.pack("=HH", 5, 4) + b"a"),
    ],
)
def test_a_malformed_route_is_an_os_error(kernel, reply):
    kernel(reply)
    with pytest.raises(OSError, match="netlink gave"):
        netlink.route_to(ip_address("192.0.2.1"))


def test_a_short_neighbor_or_link_is_an_os_error(kernel):
    kernel(message(NEIGHBOR, b"a"), message(LINK, b"a"))
    with pytest.raises(OSError, match="netlink gave"):
        netlink.neighbor_state(netlink.Route(False, 1, bytes(4)))
    with pytest.raises(OSError, match="netlink gave"):
        interface_addresses()


def test_a_dump_spans_messages_and_datagrams(kernel):
    kernel(message(LINK, b"a") + bytes(3) + message(OTHER), message(LINK, b"bcde") + message(DONE))
    assert list(netlink.ask(18, LINK, netlink.DUMP, b"")) == [b"a", b"bcde"]
