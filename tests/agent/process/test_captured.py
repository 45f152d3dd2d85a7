"""Truncation of long output."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agent.process.captured import MAX_OUTPUT, Tail, cut

pytestmark = pytest.mark.slow


@given(st.lists(st.integers(0, 9000), max_size=6))
def test_the_tail_is_independent_of_chunk_boundaries(sizes: list[int]) -> None:
    data = bytes(index % 95 + 32 for index in range(sum(sizes)))
    tail, at = Tail(), 0
    for size in sizes:
        tail.add(data[at : at + size])
        at += size
    assert tail.text() == data[-MAX_OUTPUT:].decode()
    more = len(data) > MAX_OUTPUT
    prefix = f"Captured 4096 of {len(data)} bytes\n...\n" if more else ""
    assert tail.captured() == prefix + tail.text()


def test_the_start_of_a_long_stream_has_no_part_of_a_secret() -> None:
    tail = Tail(["0123456789"])
    for piece in (b"first 01234", b"56789", 4075 * b".", b"0123456789", 5000 * b".", b"last"):
        tail.add(piece)
    text = tail.with_start()
    assert (text[:6], text[-4:], "0" in text) == ("first ", "last", False)


def test_invalid_utf8_is_replaced() -> None:
    tail = Tail()
    tail.add(b"a\xffb")
    assert tail.text() == "a\ufffdb"


def test_a_note_is_truncated_at_a_character_boundary() -> None:
    assert cut("x" * MAX_OUTPUT) == "x" * MAX_OUTPUT
    assert cut("x" * 5000) == "x" * 4096 + " ... (captured 4096 of 5000 bytes)"
    assert cut("x" + "ä" * 4000).startswith("x" + "ä" * 2047 + " ... (captured 4096 of 8001")
    assert cut("\udcff") == "?"
