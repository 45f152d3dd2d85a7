"""A handler's outcome and standard error in a receipt."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.wire.codec import decode_fields, pack
from gossip.wire.limits import LABEL_MAX, NAME_MAX
from gossip.wire.receipt import MAX_STDERR, Receipt, ReceiptAnswer, ReceiptState
from gossip.wire.serf import decode_serf
from gossip.wire.user_event import SEQ_MAX

pytestmark = pytest.mark.slow

SMALLEST_PACKET = 1200
LAYERS = 2 + LABEL_MAX + 45 + 5 + 1
"""Bytes of a label, encryption with padding, a checksum and the message's type."""


def arriving(stderr, state="failed"):
    fields = {"From": "a", "Run": bytes(8), "Seq": 1, "State": state, "Stderr": stderr}
    return decode_serf(b"\x40\x04" + pack(fields)).receipt.stderr


@given(st.binary() | st.text(), st.integers(1, 300))
def test_what_arrives_is_bounded_printable_and_stays_the_same_when_sent_on(piece, times):
    stderr = arriving(piece * times)

    assert len(stderr.encode()) <= MAX_STDERR
    assert stderr.replace("\n", "").replace("\t", "").isprintable()
    assert arriving(stderr) == stderr


def test_only_the_end_of_a_failed_run_is_kept():
    assert arriving("é" * 600 + "\x1b[31mend\x1b[0m\r\n") == "é" * 254 + "end"
    assert arriving("noise", state="handled") == ""


def test_superseded_is_sent_as_handled_with_a_field_that_older_senders_ignore():
    answer = ReceiptAnswer("a", (bytes(8), 1, True), Receipt(ReceiptState.SUPERSEDED))

    fields = decode_fields(answer.encode()[2:], "test")

    assert (fields[b"State"], fields[b"Superseded"]) == (b"handled", True)
    assert decode_serf(answer.encode()) == answer
    assert ReceiptState.SUPERSEDED.is_good
    assert ReceiptState.SUPERSEDED.is_final


def test_the_largest_answer_fits_the_smallest_packet():
    receipt = Receipt(ReceiptState.FAILED, -(2**63), "x" * 9999)
    answer = ReceiptAnswer("n" * NAME_MAX, (bytes(8), SEQ_MAX, True), receipt)

    assert len(answer.encode()) + LAYERS <= SMALLEST_PACKET
