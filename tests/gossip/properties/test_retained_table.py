"""Comparisons survive the wire, and tables of retained events converge."""

from itertools import permutations
from unittest.mock import patch
from uuid import UUID

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.retained import table as module
from gossip.retained.table import Table, checksum_of, tombstone
from gossip.wire.retained import RetainedEvent, decode_comparison
from tests.support import strategies as wire

pytestmark = pytest.mark.slow


def entry(name, ltime, ident, origin, forgotten):
    event = RetainedEvent(name, b"v%d" % ltime, str(UUID(int=ident)), ltime, origin=origin)
    return tombstone(event, ltime + forgotten) if forgotten else event


entries = st.builds(
    entry,
    st.sampled_from("abcdef"),
    st.integers(1, 3),
    st.integers(0, 1),
    st.sampled_from("xy"),
    st.sampled_from([0, 0, 0, 1, 2, 5]),
)


def table_of(*batches):
    table = Table()
    for batch in batches:
        table.merge(batch)
    return table


@given(wire.comparisons)
def test_a_comparison_and_its_checksums_survive_the_wire(message):
    decoded = decode_comparison(message.encode())

    assert decoded == message
    assert checksum_of(decoded.entries) == checksum_of(message.entries)


@given(st.lists(entries, max_size=12), st.data())
def test_the_newest_event_wins_in_any_order_unless_it_is_forgotten(given_entries, data):
    at_once = table_of(given_entries)
    singly = table_of(*([one] for one in data.draw(st.permutations(given_entries * 2))))

    assert (set(singly.entries()), singly.digest) == (set(at_once.entries()), at_once.digest)
    newest = dict(sorted((one.name, one.rank) for one in given_entries))
    forgotten = {(one.name, one.rank) for one in given_entries if one.forgotten}
    assert {(one.name, one.rank) for one in singly.events()} == newest.items() - forgotten


@given(
    st.lists(st.lists(entries, min_size=3, max_size=8), min_size=3, max_size=3),
    st.permutations(list(permutations(range(3), 2))),
)
def test_full_tables_converge_within_their_bounds(contents, pairs):
    """Here the order may decide what is dropped, but all must end on the same entries."""
    with patch.multiple(module, MAX_RETAINED=2, MAX_TOMBSTONES=2):
        tables = [table_of(content) for content in contents]
        for source, target in pairs * 5:
            table = tables[target]
            table.merge(tables[source].missing_from(table.checksums()))
            assert len(table.events()) <= 2
            assert len(table.entries()) - len(table.events()) <= 2

    assert len({(table.digest, frozenset(table.entries())) for table in tables}) == 1
