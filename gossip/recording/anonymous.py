"""Replaces names and addresses in a record whose secrets are already gone.

All text is replaced unless it is listed here as the core's own vocabulary. Stand-ins keep their
length, because the size of a message decides which packet carries it.

The replay can differ from the real run after a query whose tag filter is a pattern, a comparison of
views, or a tied vote on a name conflict. It can also differ if members are named by their
addresses, or if the failure table is full, since tags then decide which ends stay.
"""

from collections import defaultdict
from dataclasses import fields, is_dataclass, replace
from functools import cache
from ipaddress import ip_address
from string import ascii_letters, digits
from typing import Any

from gossip.errors import RecordError, WireError
from gossip.recording.changes import replace_texts
from gossip.recording.cleaning import MESSAGES, blank, is_look_up, stream_message
from gossip.recording.format import ADDRESS_INPUTS
from gossip.serf.queries.incoming import IN_THE_CLEAR, INTERNAL_PREFIX
from gossip.serf.queries.outgoing import KEY_QUERIES
from gossip.serf.tags import (
    DATACENTER_TAG,
    encode_own_tags,
    is_capable,
    is_our_kind,
    is_worker,
    tags_of,
)
from gossip.swim.addresses.claims import ID_TAG
from gossip.swim.exchange import TIMED_OUT
from gossip.wire import serf
from gossip.wire.address import format_address, is_usable
from gossip.wire.messages import Ack, UserMessage, decode_message
from gossip.wire.receipt import Receipt
from gossip.wire.user_event import CONSUL_PREFIX, Stamp
from gossip.wire.values import decode_filter
lazy from gossip.recording.format import Effect, Step

__all__ = ["Anonymizer"]

_WORDS = {"", ID_TAG, DATACENTER_TAG, TIMED_OUT, "_serf_ping", "_serf_conflict", *KEY_QUERIES}
_VOCABULARY = {"stats", "_stats", "counters", "samples", "_internal", "operation"}
"""Fields whose text is chosen by the core."""
_ADDRESSES = {"addr", "source_addr", "dest_addr", "departed_addr", "target"}
_DIGITS = digits + ascii_letters.replace("x", "")
_MAPPED = bytes(10) + b"\xff\xff"
_FIRST = {4: int(ip_address("198.18.0.1")), 16: int(ip_address("2001:db8::1"))}


class Anonymizer:
    """Maps the names and addresses of one record."""

    def __init__(self) -> None:
        self._texts: defaultdict[int, dict[str, int]] = defaultdict(dict)
        self._ips: dict[bytes, int] = {}
        self._text = cache(self._new_text)

    def field(self, place: str, value: Any) -> Any:
        """Replace the text or bytes that a checkpoint holds in ``Class.field``."""
        name = place.partition(".")[2]
        if place in MESSAGES:
            return self._message(value)
        return value if name in _VOCABULARY else self._value(name, value)

    def step(self, step: Step) -> Step:
        """Replace the names and addresses in a step."""
        name, number, values, effects = step
        values = self._value("addr" if name in ADDRESS_INPUTS else "", values)
        if is_look_up(step):
            now, query, member, *options = values
            values = now, query, self._encoded_name(member), *options
        return name, number, values, tuple(map(self._effect, effects))

    def _effect(self, effect: Effect) -> Effect:
        kind, content, *rest = effect
        if kind in {"packet", "sent"}:
            content = [self._message(part) for part in content]
        elif kind == "stream":
            message = self._fields(stream_message(content))
            content = message.encode_stream() if type(message) is UserMessage else message.encode()
        elif kind == "change":
            content = replace_texts(content, self.field)
        elif kind == "admit":
            content = self._value("", content)
        return kind, content, *self._value("", rest)

    def _value(self, name: str, value: Any) -> Any:
        match value:
            case Receipt():
                return value
            case str():
                return self._text(value)
            case bytes():
                return self._bytes(name, value)
            case Stamp():
                return Stamp(*self._value(name, tuple(value)))
            case list() | tuple():
                return type(value)(self._value(name, item) for item in value)
            case dict():
                return dict(self._value(name, item) for item in value.items())
        return self._fields(value) if is_dataclass(value) else value

    def _fields(self, message: Any) -> Any:
        if isinstance(message, Ack):
            return message  # it holds only a coordinate
        changes = {f.name: self._value(f.name, getattr(message, f.name)) for f in fields(message)}
        match message:
            case UserMessage(payload=payload) | serf.Relay(payload=payload):
                changes["payload"] = self._recoded(serf.decode_serf, payload)
            case serf.Query(name="_serf_conflict", payload=name):
                changes["payload"] = self._encoded_name(name)
            case serf.QueryResponse(payload=payload) if payload[:1] in {b"\x06", b"\x08"}:
                changes["payload"] = self._recoded(serf.decode_serf, payload)
            case serf.KeyResponse(message=text):
                own, colon, detail = text.partition(": ")  # the detail may name a file
                text = text if text == IN_THE_CLEAR else own + colon + self._text(detail)
                changes = {"message": text}
        return replace(message, **changes)

    def _encoded_name(self, name: bytes) -> bytes:
        return self._text(name.decode("utf-8", "surrogateescape")).encode()

    def _bytes(self, name: str, data: bytes) -> bytes:
        if name in _ADDRESSES:
            return self._ip(data)
        if name == "meta" and data:
            tags = self._value("", tags_of(data))
            if is_our_kind(data):
                return encode_own_tags(tags, marked=is_capable(data), worker=is_worker(data))
            return serf.encode_tags(tags)
        if name in {"filters", "user_state"}:
            return self._recoded(decode_filter if name == "filters" else serf.decode_serf, data)
        return bytes(len(data)) if name.startswith("label") else data

    def _message(self, data: bytes) -> bytes:
        return self._recoded(decode_message, data)

    def _recoded(self, decode: Any, data: bytes) -> bytes:
        try:
            return bytes(self._fields(decode(data)).encode())
        except WireError:
            return blank(data)

    def _ip(self, ip: bytes) -> bytes:
        if not is_usable(ip, 1):
            return bytes(len(ip))
        if ip.startswith(_MAPPED):
            return _MAPPED + self._ip(ip[len(_MAPPED) :])
        return (_FIRST[len(ip)] + self._ips.setdefault(ip, len(self._ips))).to_bytes(len(ip))

    def _new_text(self, text: str) -> str:
        if text in _WORDS:
            return text
        for prefix in (INTERNAL_PREFIX, CONSUL_PREFIX):  # the core reads these
            if text.startswith(prefix):
                return prefix + self._token(text.removeprefix(prefix))
        try:
            return format_address(self._ip(ip_address(text).packed), 1)[0]
        except ValueError:
            return self._token(text)

    def _token(self, text: str) -> str:
        size = len(text.encode("utf-8", "surrogateescape"))
        number = self._texts[size].setdefault(text, len(self._texts[size]))
        token = ""
        while number:
            number, digit = divmod(number, len(_DIGITS))
            token = _DIGITS[digit] + token
        if len(token) > size:
            raise RecordError(f"there are too many names of {size} bytes to replace them")
        return token.rjust(size, "x")
