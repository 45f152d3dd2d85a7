"""The messages with which one member calls another's handler; see `gossip.calls.asking`.

::

    caller                                    member
    ping {Node, Channel: nonce}    -->
                                   <--        answer 0, with the session: that nonce and its own
    request 1, request 2, ...      -->
                                   <--        answers, in any order

Serf and Consul ignore `Channel` and send an ack. A node with another name closes
the connection. Each later message repeats the session, and requests have rising numbers, so that a
recorded message cannot be used again. They travel in `gossip.wire.frames`.
"""

from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from gossip.errors import WireError
from gossip.wire.codec import FieldError, decode_text, pack_large, unpack
from gossip.wire.limits import ASK_PAYLOAD_MAX, NAME_MAX, SESSION_MAX, U32_MAX, U64_MAX
from gossip.wire.messages import field_error

__all__ = [
    "FOR_REPORTS",
    "IS_CLOSING",
    "IS_EXPIRED",
    "AskAnswer",
    "AskRequest",
    "AskState",
    "decode_ask",
]

FOR_REPORTS: Final = b"reports:"
"""Begins the nonce of a channel for `gossip.calls.reports`. Members that take no calls accept it too."""
IS_CLOSING: Final = b"closing"
IS_EXPIRED: Final = b"expired"
"""Reasons in the payload of `AskState.BUSY`. An unknown state would mean that the handler ran."""
_TYPE: Final = b"\x42"
_REQUEST, _ANSWER = 0, 1
_LAYER: Final = "ask"


class AskState(IntEnum):
    """What became of a request."""

    ANSWERED = 0
    NO_HANDLER = 1
    FAILED = 2
    TOO_LARGE = 3
    TIMED_OUT = 4
    BUSY = 5
    CLOSING = 6
    """The member closes an idle channel. No request that still lacks an answer will run."""


@dataclass(slots=True)
class AskRequest:
    """Asks for one run of the handler for `name`, which may take `timeout_ms`.

    Attributes:
        sent_ms: when it was sent, counted from the caller's ping. It is optional on the wire.
        depth: how many handlers wait for it; see `gossip.calls.running`. It is sent with `sent_ms`.
        thread_depth: how many of them hold a thread. If it is None, all count.
    """

    session: bytes
    number: int
    source: str
    name: str
    timeout_ms: int
    payload: bytes
    sent_ms: int | None = None
    depth: int = 0
    thread_depth: int | None = None

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        head = [_REQUEST, self.session, self.number, self.source, self.name]
        tail = [] if self.sent_ms is None else [self.sent_ms, self.depth]
        if tail and self.thread_depth is not None:
            tail.append(self.thread_depth)
        return _TYPE + pack_large([*head, self.timeout_ms, self.payload, *tail])


@dataclass(slots=True)
class AskAnswer:
    """The result of the request with this number. Number 0 speaks of the channel itself."""

    session: bytes
    number: int
    state: AskState
    payload: bytes = b""

    def encode(self) -> bytes:
        """Write the message with its Serf type byte."""
        fields = [_ANSWER, self.session, self.number, self.state.value, self.payload]
        return _TYPE + pack_large(fields)


def decode_ask(body: bytes) -> AskRequest | AskAnswer:
    """Decode what follows the Serf type byte. Later releases may append to each list.

    A state of a later release counts as a failure.

    Raises:
        WireError: it is malformed or beyond the limits.
    """
    try:
        match unpack(body, _LAYER)[0]:
            case [
                0, bytes(session), int(number), bytes(source), bytes(name), int(timeout),
                bytes(payload), *tail,
            ] if (
                _fits(session, number, payload)
                and max(len(source), len(name)) <= NAME_MAX
                and 0 <= timeout <= U32_MAX
            ):  # fmt: skip
                names = decode_text(source, b"Source"), decode_text(name, b"Name")
                sent, depth, threads = _read_tail(tail)
                return AskRequest(session, number, *names, timeout, payload, sent, depth, threads)
            case [1, bytes(session), int(number), int(state), bytes(payload), *_]:
                if _fits(session, number, payload):
                    known = AskState(state) if 0 <= state < len(AskState) else AskState.FAILED
                    return AskAnswer(session, number, known, payload)
    except FieldError as error:
        raise field_error(error, _LAYER, 0) from None
    raise WireError("ask: it is neither a request nor an answer within the limits", layer=_LAYER)


def _read_tail(tail: list[object]) -> tuple[int | None, int, int | None]:
    """Return a request's `sent_ms`, `depth` and `thread_depth`, as far as it has valid ones."""
    match tail:
        case [int(sent), int(depth), int(threads), *_] if sent >= 0 and 0 <= threads <= depth:
            return sent, depth, threads
        case [int(sent), int(depth), *_] if sent >= 0 and depth >= 0:
            return sent, depth, None
    return None, 0, None


def _fits(session: bytes, number: int, payload: bytes) -> bool:
    return (
        len(session) <= SESSION_MAX and 0 <= number <= U64_MAX and len(payload) <= ASK_PAYLOAD_MAX
    )
