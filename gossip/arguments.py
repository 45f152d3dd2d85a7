"""Argument checks that run before any state changes.

Without them, a wrong type would fail far from the call: in a later turn of the driver, or on
another member.
"""

from collections.abc import Iterable, Mapping
from operator import index
from reprlib import repr  # noqa: A004 - cut where it is long: a megabyte helps nobody
from typing import SupportsIndex

from gossip.errors import LimitError

__all__ = [
    "checked_count",
    "checked_names",
    "checked_patterns",
    "checked_payload",
    "checked_seconds",
    "checked_tags",
    "checked_text",
]


def checked_text(what: str, value: object) -> str:
    """Return `value` if it is a string that can be sent.

    Raises:
        TypeError: it is not a string.
        LimitError: it cannot be encoded as UTF-8, even with ``surrogateescape``.
    """
    if not isinstance(value, str):
        raise TypeError(f"{what} {repr(value)} is {_kind(value)}, not str")
    try:
        value.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        raise LimitError(f"{what} {repr(value)} cannot be encoded as UTF-8") from None
    return value


def checked_payload(what: str, value: object) -> bytes:
    """Return a bytes-like `value` as bytes. Errors never show the value, which may be a key.

    Raises:
        TypeError: it is not bytes-like.
    """
    if isinstance(value, bytes):
        return value
    if isinstance(value, bytearray | memoryview):
        return bytes(value)
    raise TypeError(f"{what} is {_kind(value)}, not bytes")


def checked_seconds(what: str, value: float) -> float:
    """Return `value` if it is a positive number.

    Raises:
        TypeError: it is not a number. None is not, because these calls never wait for ever.
        ValueError: it is not positive.
    """
    try:
        is_positive = value > 0
    except TypeError:
        raise TypeError(f"{what} is {_kind(value)}, not a number of seconds") from None
    if not is_positive:
        raise ValueError(f"{what} {value} is not a positive number of seconds")
    return value


def checked_count(what: str, value: object) -> int:
    """Return `value` if it is a whole number, and not negative.

    Raises:
        TypeError: it is not a whole number.
        ValueError: it is negative.
    """
    if isinstance(value, bool) or not isinstance(value, SupportsIndex):
        raise TypeError(f"{what} {repr(value)} is {_kind(value)}, not int")
    if (count := index(value)) < 0:
        raise ValueError(f"{what} {count} is negative")
    return count


def checked_names(what: str, values: object) -> list[str]:
    """Return an iterable of strings as a list.

    Raises:
        TypeError: it is a bare string, or not an iterable of strings.
        LimitError: a string cannot be encoded as UTF-8.
    """
    if isinstance(values, str | bytes) or not isinstance(values, Iterable):
        raise TypeError(f"{what} {repr(values)} are {_kind(values)}, not a list of str")
    return [checked_text(f"one of {what},", value) for value in values]


def checked_tags(what: str, values: object) -> dict[str, str]:
    """Return a mapping of strings to strings as a dict.

    Raises:
        TypeError: it is not such a mapping.
        LimitError: a string cannot be encoded as UTF-8.
    """
    if not isinstance(values, Mapping):
        raise TypeError(f"{what} {repr(values)} are {_kind(values)}, not a mapping")
    return {
        checked_text(f"a name of {what},", name): checked_text(f"{name!r} of {what},", value)
        for name, value in values.items()
    }


def _kind(value: object) -> str:
    return type(value).__name__


def checked_patterns(what: str, values: object) -> dict[str, str | list[str]]:
    """Like `checked_tags`, but a value may also be a list or tuple of at least one string."""
    if not isinstance(values, Mapping):
        return {**checked_tags(what, values)}
    several = {k: v for k, v in values.items() if v and isinstance(v, list | tuple)}
    single = checked_tags(what, {**values, **dict.fromkeys(several, "")})
    return {**single, **{k: checked_names(f"{k!r} of {what}", v) for k, v in several.items()}}
