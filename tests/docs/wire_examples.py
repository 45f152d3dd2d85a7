"""Reads the examples of docs/wire-examples.txt. That file explains their notation."""

import json
import re
import struct
from typing import NamedTuple

import msgpack

from tests.support.pages import ROOT

VECTORS = (ROOT / "docs/wire-examples.txt").read_text("utf-8")
_BLOCK = re.compile(r"(?m)^# (.+)\n((?:.+\n)+)\n((?:[0-9a-f ]+\n)+)")
_FIXED = re.compile(
    r"(?P<hex>(?:[0-9a-f]{2})+)(?=\s|$)|'(?P<text>[^']*)'|(?P<kind>[uf]\d+):(?P<number>[\d.]+)"
)
_FORMATS = {"u8": ">B", "u32": ">I", "u64": ">Q", "f32": ">f"}


class Example(NamedTuple):
    """The values as the file shows them, and the bytes of its hex."""

    values: str
    data: bytes


def examples():
    """Return the examples by their titles."""
    found = _BLOCK.findall(VECTORS)
    return {title: Example(values, bytes.fromhex(digits)) for title, values, digits in found}


def shown_and_decoded(example):
    """Return the shown values, and what the bytes have in their places. Uses none of our codecs."""
    text = re.sub(r"h'([0-9a-f]*)'", r'{"hex": "\1"}', example.values).strip()
    data = example.data
    shown = []
    decoded = []
    while text:
        if fixed := _FIXED.match(text):
            value = _bytes_of(fixed)
            length = fixed.end()
            found = data[: len(value)]
            size = len(value)
        else:
            value, length = json.JSONDecoder().raw_decode(text)
            value = _with_bytes(value)
            unpacker = msgpack.Unpacker(raw=True)
            unpacker.feed(data)
            found = unpacker.unpack()
            size = unpacker.tell()
        # As text, so that 1 differs from true and from 1.0, and the order of keys counts.
        shown.append(repr(value))
        decoded.append(repr(found))
        text = text[length:].lstrip()
        data = data[size:]
    return shown, [*decoded, repr(data)] if data else decoded


def _bytes_of(fixed):
    if fixed["hex"]:
        return bytes.fromhex(fixed["hex"])
    if fixed["kind"]:
        return struct.pack(_FORMATS[fixed["kind"]], json.loads(fixed["number"]))
    return fixed["text"].encode()


def _with_bytes(value):
    match value:
        case {"hex": digits}:
            return bytes.fromhex(digits)
        case dict():
            return {key.encode(): _with_bytes(item) for key, item in value.items()}
        case list():
            return [_with_bytes(item) for item in value]
        case str():
            return value.encode()
    return value
