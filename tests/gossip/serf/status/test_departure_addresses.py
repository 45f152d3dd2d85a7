"""A departure keeps its member's address on the wire and on disk, and stays an end."""

import pytest

from gossip.serf.status.failure_table import Entry, Version
from gossip.serf.tags import encode_own_tags
from gossip.swim.members import NodeInfo
from gossip.wire.address import parse_ip
from gossip.wire.codec import pack, unpack
from gossip.wire.failures import failure_from

META = encode_own_tags({"gback": "600.ab12"})
END = Entry.of(Version(5, ended=True), 0.0)
ADDRESS = parse_ip("10.0.0.3")


def received(row):
    return Entry.received(failure_from(unpack(pack(row), "test")[0]), 0.0)


def row_of_departure(addr):
    departure = END._replace(departed=NodeInfo("web", addr, 8301, META, b""))
    return departure.sent("web", 0.0).row()


@pytest.mark.parametrize("ip", ["10.0.0.3", "2001:db8::3"])
def test_the_address_arrives_and_changes_no_checksum(ip):
    entry = received(row_of_departure(parse_ip(ip)))

    assert entry.departed.address == (ip, 8301)
    assert entry._replace(departed=None) == END


def test_a_reader_of_nine_items_sees_the_same_end():
    entry = received(row_of_departure(ADDRESS)[:9])

    assert entry.departed.meta == META
    assert entry._replace(departed=None) == END


@pytest.mark.parametrize(
    ("port", "appended"),
    [
        (0, []),
        (8301, []),
        (0, [ADDRESS]),
        (8301, [b"abc"]),
        (8301, [bytes(4)]),
        (8301, [b"\xe0\0\0\1"]),
        (8301, [b"x" * 1000]),
        (8301, [7]),
    ],
)
def test_a_departure_without_a_usable_address_counts_and_passes_none_on(port, appended):
    entry = received(["web", 5, 0, 0, False, b"", port, META, b"", *appended])

    assert entry.departed.port == 0
    assert entry.sent("web", 0.0).row() == ["web", 5, 0, 0, False, b"", 0, META, b""]


def test_later_releases_may_append_further_items():
    assert received([*row_of_departure(ADDRESS), {"new": 1}]).departed.addr == ADDRESS


def test_an_address_without_tags_is_no_departure():
    assert received(["web", 5, 0, 0, False, b"", 8301, b"", b"", ADDRESS]) == END
