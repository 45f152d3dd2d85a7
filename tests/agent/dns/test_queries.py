"""Our parser of plain queries reads what dnspython reads."""

from unittest import mock

import dns.message
from hypothesis import example, given
from hypothesis import strategies as st

from agent.dns.queries import parse_query

PLAIN = dns.message.make_query("Web.service.consul", "A").to_wire()
EDNS = dns.message.make_query("web.service.consul", "SRV", want_dnssec=True, payload=1400).to_wire()
TOO_LONG = PLAIN[:12] + (b"\x3f" + b"a" * 63) * 4 + PLAIN[-5:]


def assert_same_as_dnspython(data):
    with mock.patch("agent.dns.queries._parse_plain", return_value=None):
        expected = parse_query(data)
    parsed = parse_query(data)
    assert parsed == expected, data
    assert parsed is None or parsed.name.labels == expected.name.labels  # equal names ignore case


def test_plain_queries_need_no_dnspython():
    with mock.patch("agent.dns.queries.from_wire", side_effect=AssertionError):
        assert (parse_query(PLAIN).payload, parse_query(EDNS).payload) == (512, 1400)


def test_each_changed_byte_and_each_truncation():
    for data in (PLAIN, EDNS):
        for at in range(4, len(data)):
            assert_same_as_dnspython(data[: max(at, 12)])
            for byte in (0, 1, 2, 41, 63, 64, 0xC0, 0xFF):
                assert_same_as_dnspython(data[:at] + bytes([byte]) + data[at + 1 :])


@given(st.sampled_from([PLAIN, EDNS]), st.integers(12, len(EDNS)), st.binary(max_size=16))
@example(TOO_LONG, len(TOO_LONG), b"")
def test_any_ending(data, length, ending):
    assert_same_as_dnspython(data[:length] + ending)
