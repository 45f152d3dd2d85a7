"""Retained events, and the message with which two members compare theirs.

The message is both the payload and the answer of the call `RETAINED_QUERY`. The two records are also
stored as JSON, so do not rename a field or change its default. See `gossip.retained`.
"""

import re
from typing import Final, NamedTuple

from gossip.errors import WireError
from gossip.wire.codec import FieldError, StateScanner, decode_text, pack_large
from gossip.wire.limits import NAME_MAX
from gossip.wire.messages import field_error
from gossip.wire.user_event import MILLISECONDS_MAX

__all__ = [
    "EVENT_MAX",
    "RETAINED_QUERY",
    "SELECTOR_MAX",
    "STORED_QUERY",
    "Comparison",
    "EventSelector",
    "RetainedEvent",
    "decode_comparison",
    "excess_of",
]

RETAINED_QUERY: Final = "_serf_retained"
STORED_QUERY: Final = "_serf_retained_stored"
"""Its payload is an entry's checksum in 8 bytes. The answer repeats it if the member's disk has the
entry, and is empty otherwise."""
EVENT_MAX: Final = 512
"""Bytes of name and payload."""
SELECTOR_MAX: Final = 768
"""Bytes of an encoded selector. With these limits, a whole table fits one call."""
_LAYER: Final = "retained"
_TIME_MAX: Final = 2**63 - 1
_UUID = re.compile(rb"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class EventSelector(NamedTuple):
    """The conditions that a member must meet, named as in the HTTP API. The tuples are sorted.

    Attributes:
        where: each ``KEY=VALUE``.
        member: exact names, of which one must match.
        member_tag: each ``KEY=PATTERN``.
        node: with `service` and `tag`, the filters of a Consul event.
    """

    where: tuple[str, ...] = ()
    member: tuple[str, ...] = ()
    member_tag: tuple[str, ...] = ()
    node: str = ""
    service: str = ""
    tag: str = ""


class RetainedEvent(NamedTuple):
    """The event that a pool keeps for one name and selector.

    Attributes:
        id: with `ltime`, that of the event or, if it `is_rollout`, of its rollout.
        origin: the member that retained it, at the Unix time `fired_at`.
        forgotten: 0, or the Lamport time at which it was forgotten. It is then a *tombstone*, which
            has no payload and is never shown.
    """

    name: str
    payload: bytes
    id: str
    ltime: int
    selector: EventSelector = EventSelector()
    is_rollout: bool = False
    origin: str = ""
    fired_at: float = 0.0
    forgotten: int = 0

    @property
    def rank(self) -> tuple[int, str]:
        """As `gossip.serf.event_log.latest.rank_of`."""
        return self.ltime, self.id


class Comparison(NamedTuple):
    """One member's side of a comparison.

    Attributes:
        pool: the ID of the sender's pool, or 0 if it has never held a retained event.
        digest: sums up the sender's table. It is 0 if the sender has nothing to share.
        known: the checksums of its entries, once it has seen that the digests differ.
        entries: those that the receiver lacks, once the sender has seen the receiver's checksums.
    """

    pool: int
    digest: int
    known: tuple[int, ...] | None = None
    entries: tuple[RetainedEvent, ...] = ()

    def encode(self) -> bytes:
        """Write the fields as nested lists."""
        return pack_large(self)


def excess_of(name: str, payload: bytes, selector: EventSelector) -> str:
    """Say how an event is too large to be retained. Empty if it is not."""
    size = len(name.encode("utf-8", "surrogateescape")) + len(payload)
    if size > EVENT_MAX:
        return f"name and payload of a retained event may have {EVENT_MAX} bytes, not {size}"
    size = len(pack_large(selector))
    if size > SELECTOR_MAX:
        return f"the selector of a retained event may have {SELECTOR_MAX} bytes, not {size}"
    return ""


def decode_comparison(data: bytes) -> Comparison:
    """Decode the message. Later releases may append to its outermost list.

    Raises:
        WireError: it is malformed or beyond the limits.
    """
    try:
        match StateScanner(data, _LAYER).value():
            case [pool, digest, list() | None as known, list(rows), *_]:
                if all(type(one) is int and one >= 0 for one in (pool, digest, *(known or ()))):
                    checksums = None if known is None else tuple(known)
                    return Comparison(pool, digest, checksums, tuple(map(_event_from, rows)))
    except FieldError as error:
        raise field_error(error, _LAYER, 0) from None
    raise WireError("retained: it is no comparison", layer=_LAYER)


def _event_from(row: object) -> RetainedEvent:
    match row:
        case [
            bytes(name), bytes(payload), bytes(ident), int(ltime),
            [list(where), list(member), list(member_tag), bytes(node), bytes(service), bytes(tag)],
            bool(is_rollout), bytes(origin), float(fired_at), int(forgotten),
        ] if (
            name
            and _UUID.fullmatch(ident)
            and 0 < ltime <= _TIME_MAX
            and 0 <= forgotten <= _TIME_MAX
            and len(origin) <= NAME_MAX
            and 0 <= fired_at <= MILLISECONDS_MAX / 1000
        ):  # fmt: skip
            selector = EventSelector(
                _texts(where), _texts(member), _texts(member_tag), *_texts([node, service, tag])
            )
            event = RetainedEvent(
                name=decode_text(name, b"Name"),
                payload=payload,
                id=ident.decode(),
                ltime=int(ltime),
                selector=selector,
                is_rollout=is_rollout,
                origin=decode_text(origin, b"Origin"),
                fired_at=abs(fired_at),  # -0.0 would be stored as 0.0, which has another checksum
                forgotten=int(forgotten),
            )
            if not excess_of(event.name, payload, selector):
                return event
    raise WireError("retained: an entry is malformed or too large", layer=_LAYER)


def _texts(values: list[object]) -> tuple[str, ...]:
    return tuple(decode_text(value, b"Selector") for value in values)
