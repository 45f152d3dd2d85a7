"""Stamps and the messages of pulls: round trips, refusals and their descriptions."""

import json

import pytest
from hypothesis import given

from gossip.errors import WireError
from gossip.wire.codec import pack
from gossip.wire.describe import describe_packet, describe_stream
from gossip.wire.limits import PULL_EVENTS_MAX, PULL_RUNS_MAX
from gossip.wire.messages import UserMessage
from gossip.wire.pull import Announce, PullAnswer, PullRequest, RunState
from gossip.wire.receipt import Receipt, ReceiptAnswer, ReceiptQuestion, ReceiptState
from gossip.wire.serf import decode_serf
from gossip.wire.user_event import stamped
from tests.support import strategies

RUN = b"some run"
EVENT = stamped(7, "deploy", b"v2", True, (RUN, 3, 1.5, "web-1"))
STAMP = {"Run": RUN.hex(), "Seq": 3, "FiredAt": 1.5, "Origin": "web-1"}


@given(strategies.stamped_events)
def test_a_stamp_survives_gossip_and_pulls(event):
    assert decode_serf(event.encode()).stamp == event.stamp
    assert decode_serf(PullAnswer(events=[event]).encode()).events[0].stamp == event.stamp


@pytest.mark.parametrize(
    "stamp", [5, [], [b"short", 1, 1, "a"], [RUN, 0, 1, "a"], [RUN, 1, 2**60, "a"], [RUN, 1, 1, 1]]
)
def test_an_event_with_a_malformed_stamp_is_a_plain_one(stamp):
    event = decode_serf(b"\x03" + pack({"LTime": 1, "Name": "a", "G": stamp}))
    assert (event.name, event.stamp) == ("a", None)


@pytest.mark.parametrize(
    "message",
    [
        PullRequest("a", {n.to_bytes(8): 1 for n in range(PULL_RUNS_MAX + 1)}),
        PullAnswer(events=[EVENT] * (PULL_EVENTS_MAX + 1)),
        PullAnswer([RunState(RUN, "a", 1, 2, 0, 0)]),
        PullAnswer([RunState(b"short", "a", 1, 0, 0, 0)]),
    ],
    ids=["runs", "events", "expired after known", "run"],
)
def test_a_message_beyond_the_limits_is_refused(message):
    with pytest.raises(WireError, match="pull"):
        decode_serf(message.encode())


@given(strategies.pulled_events)
def test_a_pull_says_whether_an_event_is_large(event):
    assert decode_serf(PullAnswer(events=[event]).encode()).events[0].large is event.large


@pytest.mark.parametrize(
    "message",
    [
        ReceiptQuestion("a", (b"short", 1, False)),
        ReceiptQuestion("a", (RUN, 2**63, False)),
        ReceiptAnswer("a", (RUN, 1, False), Receipt(ReceiptState.UNSUPPORTED)),
        ReceiptAnswer("a", (RUN, 1, False), Receipt(ReceiptState.FAILED, "3")),
    ],
    ids=["run", "number", "a state that only the sender concludes", "exit status"],
)
def test_a_malformed_message_about_a_receipt_is_refused(message):
    with pytest.raises(WireError, match="receipt"):
        decode_serf(message.encode())


def described(message):
    data = UserMessage(message.encode())
    found = describe_stream(data.encode_stream())["messages"][0]
    assert describe_packet(data.encode())["messages"][0]["body"] == found["body"]
    return json.loads(json.dumps((found["serf_name"], found["body"])))


def test_receipts_and_large_events_are_described():
    subject, body = (RUN, 3, True), {"From": "a", "Run": RUN.hex(), "Seq": 3, "Handled": True}
    answer = ReceiptAnswer("a", subject, Receipt(ReceiptState.FAILED, -9))
    large = stamped(7, "deploy", b"v2", True, EVENT.stamp, large=True)

    assert described(ReceiptQuestion("a", subject)) == ["receiptQuestion", body]
    assert described(answer) == ["receiptAnswer", body | {"State": "failed", "Exit": -9}]
    answer.receipt = Receipt(ReceiptState.SUPERSEDED)
    assert described(answer) == ["receiptAnswer", body | {"State": "superseded", "Exit": None}]
    assert described(PullAnswer(events=[large]))[1]["Events"][0]["Large"] is True


def test_the_messages_are_described():
    answer = described(PullAnswer([RunState(RUN, "web-1", 3, 1, 0, 20)], [EVENT], more=True))

    assert described(EVENT)[1]["G"] == STAMP
    assert described(Announce("a", 5)) == ["announce", {"From": "a", "Digest": 5}]
    assert described(PullRequest("b", {RUN: 2}))[1]["Heads"] == {RUN.hex(): 2}
    assert (answer[0], answer[1]["More"], answer[1]["Runs"][0]["Expired"]) == (
        "pullAnswer",
        True,
        1,
    )
    assert answer[1]["Events"] == [described(EVENT)[1]]
