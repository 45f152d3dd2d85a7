"""The format of forwarded requests and their answers.

A message is a JSON object prefixed with its length (four bytes, big-endian), then the raw body::

    request   {"method", "target", "headers", "hops", "challenge", "client"}     body
    answer    {"status", "headers"}                                              body
    answer    {"challenge"}          nothing was done: ask again with this challenge

The body of a batch, and of its answer, is a series of messages, each prefixed with its length.

Requests carry only the token header. Answers carry Consul's own headers, Content-Type, Retry-After
and Allow. The content type is forced to JSON or plain text. Otherwise a server could run its pages
in the browsers of another agent's users.
"""

import json
import struct
from dataclasses import dataclass, field
from typing import Any, NamedTuple
lazy from collections.abc import AsyncGenerator, Iterable, Mapping

from agent.config.blocks import MAX_BODY
from gossip.errors import WireError

__all__ = [
    "BATCH_PATH",
    "MAX_BATCH",
    "MAX_HOPS",
    "RAW_HEADERS",
    "TOKEN_HEADER",
    "Answer",
    "Challenge",
    "Received",
    "Request",
    "decode_answer",
    "decode_batch",
    "decode_request",
    "encode_answer",
    "encode_batch",
    "encode_challenge",
    "encode_request",
]

BATCH_PATH = "/v1/internal/batch"
"""The target of a request that contains others; see `agent.forward.batches`."""
MAX_BATCH = 64
"""Messages in one batch."""
MAX_HEAD = 128 * 1024
"""Largest JSON object in bytes. A request line may have 13 KiB and a token 8 KiB, and JSON
escaping can make them six times as long."""
MAX_HOPS = 3
"""Client to local server, to a server of another datacenter, to that datacenter's leader."""
TOKEN_HEADER = "X-Consul-Token"  # noqa: S105 - the name of a header
RAW_HEADERS = {"Content-Type": "text/plain", "Content-Security-Policy": "sandbox"}
"""Headers for an answer that consists of raw user data."""

_LAYER = "forward"
_LENGTH = struct.Struct(">I")
_JSON = json.JSONEncoder(separators=(",", ":"))
_ANSWER_HEADERS = {name.lower(): name for name in ("Content-Type", "Retry-After", "Allow")}
_PLAIN = "text/plain; charset=utf-8"
_BODY_TYPES = frozenset({"application/json", "text/plain", _PLAIN})


@dataclass(slots=True, frozen=True)
class Request:
    """A forwarded HTTP request.

    Attributes:
        target: path and query, not decoded.
        headers: omitted from the repr because they may contain a token.
        hops: the number of hops so far, including this one.
        challenge: the receiving server's challenge; empty if it is not known.
        from_client: false for an agent's own requests, such as catalog updates.
    """

    method: str
    target: str = field(repr=False)
    headers: Mapping[str, str] = field(repr=False)
    body: bytes = field(repr=False)
    hops: int
    challenge: str = field(default="", repr=False)
    from_client: bool = True


@dataclass(slots=True)
class Answer:
    """An HTTP response.

    Attributes:
        lines: streamed instead of the body. Such an answer is never forwarded.
    """

    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    lines: AsyncGenerator[str] | None = None


class Challenge(NamedTuple):
    """The request was not processed, and must be sent again with this challenge."""

    value: str


type Received = Answer | Challenge


def encode_request(request: Request) -> bytes:
    """Encode a request."""
    head = {
        "method": request.method,
        "target": request.target,
        "headers": dict(request.headers),
        "hops": request.hops,
        "challenge": request.challenge,
        "client": request.from_client,
    }
    return _join(head, request.body)


def decode_request(data: bytes) -> Request:
    """Decode a request.

    Raises:
        WireError: the data is malformed.
    """
    head, body = _split(data)
    if len(body) > MAX_BODY:
        raise WireError(f"a body of {len(body)} bytes exceeds {MAX_BODY}", layer=_LAYER)
    hops = head.get("hops")
    if type(hops) is not int or not 1 <= hops <= MAX_HOPS:
        raise WireError(f"hops are not from 1 to {MAX_HOPS}", layer=_LAYER)
    texts = [head.get(key) for key in ("method", "target", "challenge")]
    if not all(isinstance(text, str) for text in texts):
        raise WireError("method, target or challenge is not text", layer=_LAYER)
    method, target, challenge = map(str, texts)
    headers = {k: v for k, v in _headers(head).items() if k == TOKEN_HEADER}
    return Request(method, target, headers, body, hops, challenge, head.get("client") is True)


def encode_answer(answer: Answer) -> bytes:
    """Encode an answer."""
    headers = _returned(answer.headers)
    return _join({"status": answer.status, "headers": headers}, answer.body)


def encode_challenge(challenge: str) -> bytes:
    """Encode a challenge, which asks the sender to retry."""
    return _join({"challenge": challenge}, b"")


def decode_answer(data: bytes) -> Received:
    """Decode an answer or a challenge.

    Raises:
        WireError: the data is malformed.
    """
    head, body = _split(data)
    if isinstance(challenge := head.get("challenge"), str):
        return Challenge(challenge)
    status = head.get("status")
    if type(status) is not int or not 200 <= status <= 599:
        raise WireError("the status is not from 200 to 599", layer=_LAYER)
    headers = _returned(_headers(head))
    if headers.get("Content-Type", _PLAIN) not in _BODY_TYPES:
        headers["Content-Type"] = _PLAIN
    if headers.get("Content-Type") == RAW_HEADERS["Content-Type"]:
        headers |= RAW_HEADERS
    return Answer(status, body, headers)


def encode_batch(messages: Iterable[bytes]) -> bytes:
    """Join encoded requests, or encoded answers."""
    return b"".join(_LENGTH.pack(len(message)) + message for message in messages)


def decode_batch(data: bytes) -> list[bytes]:
    """Split a batch into its messages. Raises `WireError`."""
    messages, end = list[bytes](), 0
    while end < len(data) and len(messages) < MAX_BATCH:
        start = end + _LENGTH.size
        end = start + int.from_bytes(data[end:start])
        messages.append(data[start:end])
    if end != len(data):
        raise WireError(f"a batch is truncated or exceeds {MAX_BATCH} messages", layer=_LAYER)
    return messages


def _returned(headers: Mapping[str, str]) -> dict[str, str]:
    """Select the forwarded response headers. Standard names are normalized against duplicates."""
    returned = {}
    for name, value in headers.items():
        if about_body := _ANSWER_HEADERS.get(name.lower()):
            returned[about_body] = value
        elif name.lower().startswith("x-consul-"):
            returned[name] = value
    return returned


def _join(head: Mapping[str, Any], body: bytes) -> bytes:
    # ASCII escapes preserve the surrogates that stand for invalid UTF-8 in a target.
    packed = _JSON.encode(head).encode()
    return _LENGTH.pack(len(packed)) + packed + body


def _split(data: bytes) -> tuple[dict[str, Any], bytes]:
    if len(data) < _LENGTH.size:
        raise WireError("there is no length", layer=_LAYER)
    (length,) = _LENGTH.unpack_from(data)
    end = _LENGTH.size + length
    if length > MAX_HEAD or end > len(data):
        raise WireError(f"a head of {length} bytes is too long", layer=_LAYER)
    try:
        head = json.loads(data[_LENGTH.size : end])
    except ValueError, RecursionError:  # UnicodeDecodeError is a ValueError
        raise WireError("the head is not JSON", layer=_LAYER) from None
    if not isinstance(head, dict):
        raise WireError("the head is not an object", layer=_LAYER)
    return head, data[end:]


def _headers(head: Mapping[str, Any]) -> dict[str, str]:
    """Return the headers. Unprintable characters are rejected to prevent header injection."""
    headers = head.get("headers")
    if not isinstance(headers, dict) or not all(
        isinstance(value, str) and value.isprintable() and name.isascii() and name.isprintable()
        for name, value in headers.items()
    ):
        raise WireError("the headers are not lines of text", layer=_LAYER)
    return headers
