"""The messages and frames of calls to one member."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import WireError
from gossip.wire.ask import AskAnswer, AskRequest, AskState, decode_ask
from gossip.wire.codec import pack
from gossip.wire.describe import describe_stream
from gossip.wire.frames import HEAD_SIZE, decode_frame, encode_frame, frame_size
from gossip.wire.limits import ASK_PAYLOAD_MAX, FRAME_MAX, U32_MAX, U64_MAX
from gossip.wire.messages import Ping, UserMessage
from gossip.wire.serf import decode_serf
from tests.support import strategies as wire
from tests.support.wire import KEY, stream_codec

pytestmark = pytest.mark.slow

REQUEST = AskRequest(b"\x01\x02", 7, "ann", "resize", 5000, b"\xff")


@given(wire.ask_messages, st.sampled_from([(), (KEY,)]))
def test_a_frame_tells_its_size_and_returns_its_message(message, keys):
    codec = stream_codec(*keys, label="east", compress=True)

    frame = encode_frame(codec, message.encode())

    assert frame_size(frame[:HEAD_SIZE]) == len(frame)
    assert decode_frame(codec, frame) == message


def test_the_largest_request_fits_a_frame_and_no_larger_one_is_read():
    codec = stream_codec(KEY)
    largest = AskRequest(bytes(64), U64_MAX, "s" * 255, "n" * 255, U32_MAX, bytes(ASK_PAYLOAD_MAX))

    frame = encode_frame(codec, largest.encode())
    assert decode_frame(codec, frame[: frame_size(frame[:HEAD_SIZE])]) == largest

    largest.payload += b"x"
    with pytest.raises(WireError, match="within the limits"):
        decode_serf(largest.encode())
    with pytest.raises(WireError, match="no frame"):
        frame_size(encode_frame(codec, bytes(FRAME_MAX))[:HEAD_SIZE])


def test_a_frame_needs_the_key_and_the_label_and_is_not_expanded():
    codec = stream_codec(KEY, label="east", compress=True)
    padded = UserMessage(REQUEST.encode() + bytes(5000)).encode_stream()

    for frame in (
        encode_frame(stream_codec(label="east"), REQUEST.encode()),
        encode_frame(stream_codec(KEY, label="west"), REQUEST.encode()),
        codec.encode(padded, dialer=False),
    ):
        with pytest.raises(WireError):
            decode_frame(codec, frame)


def test_a_later_release_may_add_fields_and_states():
    answer = decode_serf(b"\x42" + pack([1, b"s", 3, 99, b"", "more"]))

    assert answer == AskAnswer(b"s", 3, AskState.FAILED)


@pytest.mark.parametrize(
    ("tail", "depths"),
    [
        ([], (0, None)),  # 0.4.0
        ([20, 2], (2, None)),  # 0.5.0
        ([20, 2, 1, "later"], (2, 1)),
        ([20, 2, 3], (2, None)),
        ([20, 2, -1], (2, None)),
    ],
)
def test_the_thread_depth_follows_the_fields_of_earlier_releases(tail, depths):
    request = decode_ask(pack([0, b"s", 1, "ann", "resize", 5000, b"", *tail]))

    assert (request.depth, request.thread_depth) == depths
    assert decode_ask(request.encode()[1:]) == request


def test_the_messages_are_described():
    codec = stream_codec(KEY)

    def described(data):
        return describe_stream(data, keys=[KEY])["messages"][0]

    ping = described(codec.encode(Ping(0, "bob", channel=b"\x01").encode(), dialer=True))
    request = described(encode_frame(codec, REQUEST.encode()))
    answer = described(encode_frame(codec, AskAnswer(b"\x01", 7, AskState.BUSY).encode()))

    assert ping["body"] == {"Channel": "01", "Node": "bob", "SeqNo": 0}
    assert (request["serf_name"], answer["serf_name"]) == ("askRequest", "askAnswer")
    assert request["body"] == {
        "Session": "0102", "Number": 7, "From": "ann", "Name": "resize", "TimeoutMs": 5000,
        "Payload": "ff",
    }  # fmt: skip
    assert answer["body"] == {"Session": "01", "Number": 7, "State": "busy", "Payload": ""}
