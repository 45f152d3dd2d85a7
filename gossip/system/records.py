"""Named tuples as JSON, and JSON as checksummed lines, for small files and messages."""

import json
from base64 import b64decode, b64encode
from enum import Enum
from functools import cache
from math import isfinite
from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints
from zlib import crc32

__all__ = ["checked_line", "from_data", "read_line", "to_data"]

_types_of = cache(get_type_hints)


def checked_line(data: object) -> bytes:
    """Return a line with a CRC-32 in eight hex digits, a space, and the JSON that it covers."""
    text = json.dumps(data, separators=(",", ":")).encode()
    return b"%08x %b\n" % (crc32(text), text)


def read_line(line: bytes) -> Any:
    """Return the data of a checked line without its line end, or raise `ValueError`."""
    checksum, _, text = line.partition(b" ")
    if checksum != b"%08x" % crc32(text):
        raise ValueError("it is damaged")
    return json.loads(text)


def to_data(value: Any) -> Any:
    """Turn named tuples into objects, without the fields that have their default. Bytes become base64."""
    if type(value) is bytes:
        return b64encode(value).decode()
    if hasattr(value, "_fields"):
        defaults = value._field_defaults
        return {
            name: to_data(item)
            for name, item in zip(value._fields, value, strict=True)
            if name not in defaults or item != defaults[name]
        }
    return [to_data(item) for item in value] if isinstance(value, tuple) else value


def from_data[T](kind: type[T], data: object) -> T:
    """Undo `to_data`. Unknown fields are skipped, so that a later release can add some.

    Raises:
        ValueError: a field is missing, or does not have the type that it is annotated with.
    """
    try:
        record: T = _convert(kind, data)
    except TypeError as error:
        raise ValueError(str(error)) from None
    return record


def _convert(kind: Any, data: Any) -> Any:
    if type(data) is kind and (kind is not float or isfinite(data)):
        return data
    if kind is bytes and type(data) is str:
        return b64decode(data, validate=True)
    if isinstance(kind, UnionType):  # only ``X | None``
        return None if data is None else _convert(get_args(kind)[0], data)
    if get_origin(kind) is tuple and type(data) is list:  # only ``tuple[X, ...]``
        return tuple(_convert(get_args(kind)[0], item) for item in data)
    if hasattr(kind, "_fields") and type(data) is dict:
        types = _types_of(kind)
        return kind(**{name: _convert(types[name], data[name]) for name in types if name in data})
    if isinstance(kind, type) and issubclass(kind, Enum):
        return kind(data)
    raise TypeError(f"{type(data).__name__} is not {kind}")
