"""Requests and answers as bytes."""

import json
import struct

import pytest

from agent.config.blocks import MAX_BODY
from agent.forward.messages import (
    MAX_HEAD,
    RAW_HEADERS,
    Answer,
    Challenge,
    Request,
    decode_answer,
    decode_request,
    encode_answer,
    encode_challenge,
    encode_request,
)
from gossip.errors import WireError

GOOD = {"method": "GET", "target": "/x", "headers": {}, "hops": 1, "challenge": ""}


def packed(head: object, body: bytes = b"") -> bytes:
    data = json.dumps(head).encode()
    return struct.pack(">I", len(data)) + data + body


def test_a_request_makes_the_round_trip_byte_for_byte() -> None:
    request = Request(
        "PUT", "/v1/kv/\udcff%00ä?a=b", {"X-Consul-Token": "tä"}, bytes(range(256)), 2, "c"
    )
    assert decode_request(encode_request(request)) == request


@pytest.mark.parametrize(
    ("sent", "known"), [(True, True), (False, False), (1, False), (None, False)]
)
def test_a_request_is_from_a_client_when_its_agent_says_so(sent: object, known: bool) -> None:
    head = {"method": "GET", "target": "/", "headers": {}, "hops": 1, "challenge": ""}
    assert decode_request(packed(head | {"client": sent})).from_client is known
    assert not decode_request(packed(head)).from_client  # an agent of an earlier version


def test_a_request_shows_no_secret() -> None:
    request = Request("GET", "/x?token=hush", {"X-Consul-Token": "hush"}, b"hush", 1, "hush")
    assert "hush" not in repr(request)


def test_an_answer_keeps_consuls_headers_and_its_type_only() -> None:
    answer = Answer(
        429,
        b"\0body",
        {
            "Content-Type": "text/plain",
            "X-Consul-Index": "7",
            "Retry-After": "1",
            "Set-Cookie": "a=b",
            "Location": "/x",
        },
    )
    kept = {"Content-Type": "text/plain", "X-Consul-Index": "7", "Retry-After": "1"}
    assert decode_answer(encode_answer(answer)) == Answer(429, b"\0body", kept | RAW_HEADERS)
    smuggled = packed({"status": 200, "headers": {"Set-Cookie": "a=b", "X-Consul-Index": "1"}})
    assert decode_answer(smuggled) == Answer(200, b"", {"X-Consul-Index": "1"})


@pytest.mark.parametrize(
    ("sent", "kept"),
    [
        ("application/json", "application/json"),
        ("text/plain", "text/plain"),
        ("text/html", "text/plain; charset=utf-8"),
        ("image/svg+xml", "text/plain; charset=utf-8"),
        ("application/json, text/html", "text/plain; charset=utf-8"),
        ("application/json;,text/html", "text/plain; charset=utf-8"),
        ("text/plain; charset=utf-7", "text/plain; charset=utf-8"),
        ("", "text/plain; charset=utf-8"),
    ],
)
@pytest.mark.parametrize("name", ["Content-Type", "content-type"])
def test_the_content_type_is_forced_to_json_or_plain_text(name: str, sent: str, kept: str) -> None:
    received = decode_answer(packed({"status": 200, "headers": {name: sent}}))
    sandbox = {"Content-Security-Policy": "sandbox"} if kept == "text/plain" else {}
    assert received == Answer(200, b"", {"Content-Type": kept} | sandbox)


def test_an_answer_has_one_content_type() -> None:
    headers = {"Content-Type": "application/json", "content-type": "text/html"}
    received = decode_answer(packed({"status": 200, "headers": headers}))
    assert received == Answer(200, b"", {"Content-Type": "text/plain; charset=utf-8"})


def test_a_challenge_decodes_as_a_challenge() -> None:
    assert decode_answer(encode_challenge("c")) == Challenge("c")


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\0\0\0",
        b"\0\0\0\0",
        b"\0\0\0\2{}",
        struct.pack(">I", MAX_HEAD + 1) + b" " * (MAX_HEAD + 1),
        b"\xff\xff\xff\xff{}",
        b"\0\0\0\2\xff\xff",
        struct.pack(">I", 5000) + b"[" * 5000,
        packed([]),
        packed(None),
        packed(GOOD | {"hops": 0}),
        packed(GOOD | {"hops": 4}),
        packed(GOOD | {"hops": True}),
        packed(GOOD | {"hops": "1"}),
        packed(GOOD | {"method": None}),
        packed(GOOD | {"target": ["/x"]}),
        packed(GOOD | {"challenge": 1}),
        packed(GOOD | {"headers": []}),
        packed(GOOD | {"headers": {"a": 1}}),
        packed(GOOD | {"headers": {"X-Consul-Token": "a\r\nb: c"}}),
        packed(GOOD, b"x" * (MAX_BODY + 1)),
    ],
)
def test_a_malformed_request_is_a_wire_error(data: bytes) -> None:
    with pytest.raises(WireError):
        decode_request(data)


@pytest.mark.parametrize(
    "head",
    [
        {},
        {"status": 199, "headers": {}},
        {"status": 600, "headers": {}},
        {"status": True, "headers": {}},
        {"status": 200},
        {"status": 200, "headers": {"X-Consul-Index": "1\r\n"}},
        {"status": 200, "headers": {"X-Consul-Ä": "1"}},
        {"challenge": 1},
    ],
)
def test_a_malformed_answer_is_a_wire_error(head: object) -> None:
    with pytest.raises(WireError):
        decode_answer(packed(head))
