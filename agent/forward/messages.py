"""What travels between two agents: a request of the HTTP interface, and the answer to it.

Both are a JSON object behind its length in four bytes (big-endian), and behind that the body, as it is::

    request   {"method", "target", "headers", "hops", "challenge", "client"}     body
    answer    {"status", "headers"}                                              body
    answer    {"challenge"}          nothing was done: ask again with this challenge

Only what means the same at the other end is taken over: of the headers the token on the way there, and
Consul's own and what describes the body on the way back. A body is JSON or plain text for the client
whatever its server says, or one server could have the browsers of another agent's users run its pages.
"""

from __future__ import annotations

import json
import struct
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeAlias

from gossip.errors import WireError

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Mapping

__all__ = [
    "MAX_BODY",
    "MAX_HOPS",
    "RAW_HEADERS",
    "TOKEN_HEADER",
    "Answer",
    "Challenge",
    "Received",
    "Request",
    "decode_answer",
    "decode_request",
    "encode_answer",
    "encode_challenge",
    "encode_request",
]

MAX_BODY = 1024 * 1024
"""Largest body of a request, bytes."""
MAX_HEAD = 128 * 1024
"""Largest JSON object, bytes; the HTTP interface takes 13 KiB of request line and 8 KiB of token, and JSON
writes a byte in six at most."""
MAX_HOPS = 3
"""From a client to a server of its datacenter, on to one of another, and on to the leader of that one."""
TOKEN_HEADER = "X-Consul-Token"  # noqa: S105 - the name of a header
RAW_HEADERS = {"Content-Type": "text/plain", "Content-Security-Policy": "sandbox"}
"""For an answer that consists of a user's own bytes."""

_LAYER = "forward"
_LENGTH = struct.Struct(">I")
_ANSWER_HEADERS = {name.lower(): name for name in ("Content-Type", "Retry-After", "Allow")}
_PLAIN = "text/plain; charset=utf-8"
_BODY_TYPES = frozenset({"application/json", "text/plain", _PLAIN})


@dataclass(slots=True, frozen=True)
class Request:
    """One request, as a client of the HTTP interface sent it to the agent that forwards it.

    Attributes:
        target: path and query, not decoded.
        headers: those that travel; they may hold a token, so they are not shown.
        hops: agents that it has come through, this journey included.
        challenge: of the server that it is sent to; empty when none is known.
        from_client: a client of an agent asks. False when an agent does its own work, such as keeping its
            services in the catalog, and for agents of earlier versions, which do not tell.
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
    """A status, a body and the headers that belong to them.

    Attributes:
        lines: sent one by one instead of the body; such an answer is made for the client at hand and
            does not travel.
    """

    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    lines: AsyncGenerator[str] | None = None


@dataclass(slots=True, frozen=True)
class Challenge:
    """Nothing was done: the request has to be sent again with this challenge."""

    value: str


Received: TypeAlias = Answer | Challenge


def encode_request(request: Request) -> bytes:
    """The bytes of a request."""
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
    """Read a request.

    Raises:
        WireError: the bytes are none.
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
    """The bytes of an answer."""
    headers = _returned(answer.headers)
    return _join({"status": answer.status, "headers": headers}, answer.body)


def encode_challenge(challenge: str) -> bytes:
    """The bytes that ask for the request once more."""
    return _join({"challenge": challenge}, b"")


def decode_answer(data: bytes) -> Received:
    """Read an answer, or the challenge that came in its place.

    Raises:
        WireError: the bytes are neither.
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


def _returned(headers: Mapping[str, str]) -> dict[str, str]:
    """The headers that travel back; those about the body in one spelling, so that none is there twice."""
    returned = {}
    for name, value in headers.items():
        if about_body := _ANSWER_HEADERS.get(name.lower()):
            returned[about_body] = value
        elif name.lower().startswith("x-consul-"):
            returned[name] = value
    return returned


def _join(head: Mapping[str, Any], body: bytes) -> bytes:
    # ASCII, so that bytes of a target that are no UTF-8 (surrogates in Python) come out as they were.
    packed = json.dumps(head, separators=(",", ":")).encode()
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
    except (ValueError, RecursionError):  # UnicodeDecodeError is a ValueError
        raise WireError("the head is not JSON", layer=_LAYER) from None
    if not isinstance(head, dict):
        raise WireError("the head is not an object", layer=_LAYER)
    return head, data[end:]


def _headers(head: Mapping[str, Any]) -> dict[str, str]:
    """The headers; none that would break out of its line where it is written again."""
    headers = head.get("headers")
    if not isinstance(headers, dict) or not all(
        isinstance(value, str) and value.isprintable() and name.isascii() and name.isprintable()
        for name, value in headers.items()
    ):
        raise WireError("the headers are not lines of text", layer=_LAYER)
    return headers
