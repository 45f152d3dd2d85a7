"""Typed access to JSON objects from requests and files, ignoring case and underscores in keys.

Consul's API uses ``ServiceID``, its configuration files use ``service_id``, and clients send
either. As in Go, invalid UTF-8 and lone surrogates become the replacement character, so every
returned string can be stored and displayed.
"""

import json
import re
import sys
from binascii import a2b_base64
from functools import lru_cache
from typing import Any
lazy from collections.abc import Mapping

from agent.durations import is_duration, parse_duration
from gossip.errors import GossipError

__all__ = ["Body", "DecodeError"]

_SURROGATES = re.compile("[\ud800-\udfff]")
_MAX_NUMBER = 1 << 63
_ZERO: tuple[Any, ...] = (None, False, 0, "", "0s", [], {})
_DEFAULTS = {"namespace": "default", "partition": "default", "outputmaxsize": 4096}
"""Consul's defaults that are not zero values, by folded key."""
_MAX_NAMES = 200
"""Characters of unknown keys that one warning lists."""
_MAX_FIELDS = 1024
"""Field names whose folded form is kept. Our code has fewer, and a client's names are not kept."""


class DecodeError(GossipError, ValueError):
    """The input is malformed. The message gives the location and the expected type."""


class Body:
    """One JSON object.

    Each getter takes a CamelCase key and returns its default if the key is missing or null. It
    raises `DecodeError` if the value has the wrong type. As in Go, a null among strings is "".
    """

    def __init__(self, values: Mapping[str, Any], path: str = "") -> None:
        self._path = path
        self._names = {_folded(key): key for key in values}
        self._values = {folded: values[key] for folded, key in self._names.items()}
        self._asked: set[str] = set()
        self._inside: list[Body] = []
        self._warnings: list[str] = []

    @classmethod
    def parse(cls, data: bytes) -> Body:
        """Parse a JSON object. As in Go, null is an empty object."""
        value = _load(data)
        if not isinstance(value, dict | None):
            raise _failed("the body is not an object")
        return cls(value or {})

    @staticmethod
    def parse_list(data: bytes) -> list[dict[str, Any]]:
        """Read a body that is a list of objects; null is an empty list."""
        value = _load(data)
        if not isinstance(value, list | None) or not all(
            isinstance(one, dict) for one in value or ()
        ):
            raise _failed("the body is not a list of objects")
        return value or []

    def mentions(self, key: str) -> bool:
        """Whether a key is present, even with the value null."""
        return _field(key) in self._values

    def __contains__(self, key: str) -> bool:
        return self._get(key, None) is not None

    @property
    def filled(self) -> bool:
        """Whether any value differs from Go's zero values."""
        return any(value not in _ZERO for value in self._values.values())

    def is_set(self, key: str) -> bool:
        """Whether a key, or any key nested in it, differs from its zero value or default."""
        return _is_set(_field(key), self._get(key, None))

    def known(self, *keys: str) -> None:
        """Accept and ignore these keys."""
        self._asked.update(map(_field, keys))

    def ignore(self, fields: Mapping[str, str]) -> None:
        """Accept these keys. Each key that is set and maps to a reason adds to `warnings`."""
        self.known(*fields)
        for key, reason in fields.items():
            if reason and self.mentions(key) and self.is_set(key):
                self._warnings.append(f"{key} is ignored: {reason}")

    def ignore_unknown(self) -> None:
        """Accept all keys that were not read. Those that are set add to `warnings`."""
        unread = [key for key in self._names if key not in self._asked]
        self._asked.update(unread)
        ignored = [self._names[key] for key in unread if _is_set(key, self._values[key])]
        if names := ", ".join(map(self._name, ignored)):
            self._warnings.append(f"unknown fields are ignored: {_clean(names[:_MAX_NAMES])}")

    def warnings(self) -> tuple[str, ...]:
        """Describe the ignored keys, including those of opened nested objects, without values."""
        inside = [warning for body in self._inside for warning in body.warnings()]
        return tuple(dict.fromkeys(self._warnings + inside))

    def refuse_unknown(self) -> None:
        """Raise `DecodeError` for the first unknown key, as Consul does, to expose typos."""
        if found := self.unknown():
            raise _failed(f'json: unknown field "{found[0].rpartition(".")[2]}"')

    def unknown(self) -> list[str]:
        """Return the keys that were never read, including those of opened nested objects."""
        own = [name for key, name in self._names.items() if key not in self._asked]
        inside = [name for body in self._inside for name in body.unknown()]
        return [f"{self._path}{name}" for name in own] + inside

    def text(self, key: str, default: str = "") -> str:
        """A string."""
        value = self._get(key, default)
        if not isinstance(value, str):
            raise self._wrong(key, "a string")
        return _clean(value)

    def texts(self, key: str) -> tuple[str, ...]:
        """A list of strings."""
        value = self._get(key, [])
        if not isinstance(value, list) or not all(map(_is_text, value)):
            raise self._wrong(key, "a list of strings")
        return tuple(map(_clean, value))

    def number(self, key: str, default: int = 0) -> int:
        """A signed 64-bit integer. Generated files may write it as ``8080.0``."""
        value = self._get(key, default)
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        if type(value) is not int or not -_MAX_NUMBER <= value < _MAX_NUMBER:
            raise self._wrong(key, "a whole number")
        return value

    def unsigned(self, key: str) -> int:
        """An unsigned 64-bit integer; 0 by default."""
        value = self._get(key, 0)
        if type(value) is not int or value >> 64:
            raise self._wrong(key, "an unsigned 64-bit number")
        return value

    def binary(self, key: str) -> bytes:
        """Bytes in base64. Line breaks are skipped, as in Go."""
        text = self.text(key).replace("\r", "").replace("\n", "")
        try:
            return a2b_base64(text, strict_mode=True)
        except ValueError:
            raise self._wrong(key, "base64") from None

    def value(self, key: str, default: Any) -> Any:
        """A value of any type."""
        value = self._get(key, default)
        return _clean(value) if isinstance(value, str) else value

    def real(self, key: str) -> float:
        """A finite number; 0 when there is none."""
        value = self._get(key, 0)
        if not _is_real(value):
            raise self._wrong(key, "a number")
        return float(value)

    def reals(self, key: str) -> tuple[float, ...]:
        """A list of finite numbers."""
        value = self._get(key, [])
        if not isinstance(value, list) or not all(map(_is_real, value)):
            raise self._wrong(key, "a list of numbers")
        return tuple(map(float, value))

    def truth(self, key: str, *, default: bool = False) -> bool:
        """True or false."""
        value = self._get(key, default)
        if not isinstance(value, bool):
            raise self._wrong(key, "true or false")
        return value

    def duration(self, key: str) -> float:
        """Seconds, parsed from a string such as ``10s`` or from nanoseconds; 0 by default."""
        value = self._get(key, 0)
        wrong = self._wrong(key, 'a duration such as "10s"')
        if not isinstance(value, str):
            # Some clients have only floats, and write ten seconds as 1e+10.
            seconds = (value if isinstance(value, float) else self.number(key)) / 1e9
            if not is_duration(seconds):
                raise wrong
            return seconds
        try:
            return parse_duration(_clean(value)) if value else 0.0
        except ValueError as error:
            raise _failed(f"{wrong}: {error}") from None

    def mapping(self, key: str) -> dict[str, str]:
        """An object of strings, sorted by key as in Go's output."""
        value = self._get(key, {})
        if not isinstance(value, dict) or not all(map(_is_text, value.values())):
            raise self._wrong(key, "an object of strings")
        return {_clean(name): _clean(text) for name, text in sorted(value.items())}

    def lists(self, key: str) -> dict[str, list[str]]:
        """An object of string lists, such as HTTP headers, sorted by key."""
        value = self._get(key, {})
        if not isinstance(value, dict) or not all(
            isinstance(texts, list | None) and all(map(_is_text, texts or ()))
            for texts in value.values()
        ):
            raise self._wrong(key, "an object of lists of strings")
        return {_clean(name): list(map(_clean, value[name] or ())) for name in sorted(value)}

    def object(self, key: str) -> Body | None:
        """An object; None when there is none."""
        value = self._get(key, None)
        if value is None:
            return None
        if not isinstance(value, dict):
            raise self._wrong(key, "an object")
        return self._open(value, f"{self._name(key)}.")

    def objects(self, key: str) -> list[Body]:
        """A list of objects."""
        value = self._get(key, [])
        if not isinstance(value, list) or not all(isinstance(one, dict) for one in value):
            raise self._wrong(key, "a list of objects")
        return [self._open(one, f"{self._name(key)}[{at}].") for at, one in enumerate(value)]

    def by_name(self, key: str) -> dict[str, Body]:
        """An object of objects, sorted by key."""
        value = self._get(key, {})
        if not isinstance(value, dict) or not all(isinstance(v, dict) for v in value.values()):
            raise self._wrong(key, "an object of objects")
        return {
            _clean(name): self._open(v, f"{self._name(key)}.") for name, v in sorted(value.items())
        }

    def _open(self, values: Mapping[str, Any], path: str) -> Body:
        body = Body(values, path)
        self._inside.append(body)
        return body

    def _get(self, key: str, default: Any) -> Any:
        folded = _field(key)
        self._asked.add(folded)
        value = self._values.get(folded)
        return default if value is None else value

    def _name(self, key: str) -> str:
        return f"{self._path}{key}"

    def _wrong(self, key: str, expected: str) -> DecodeError:
        return _failed(f"{self._name(key)} is not {expected}")


def _load(data: bytes) -> Any:
    try:
        return json.loads(data.decode("utf-8", "replace"))
    except ValueError as error:
        where = f" at byte {error.pos}" if isinstance(error, json.JSONDecodeError) else ""
        text = "the body is empty" if not data.strip() else f"the body is not JSON{where}"
        raise _failed(text) from None
    except RecursionError:
        raise _failed("the body is nested too deeply") from None


def _is_real(value: Any) -> bool:
    return type(value) in {int, float} and abs(value) <= sys.float_info.max


def _is_text(value: Any) -> bool:
    return isinstance(value, str | None)


def _is_set(key: str, value: Any) -> bool:
    pending = [(key, value)]  # no recursion: the client chooses the depth
    while pending:
        key, value = pending.pop()
        if key == "sidecarservice" and value is not None:
            return True  # even an empty one asks for a sidecar, with default settings
        if isinstance(value, dict):
            pending += [(_folded(name), inner) for name, inner in value.items()]
        elif value not in _ZERO and value != _DEFAULTS.get(key):
            return True
    return False


def _failed(detail: str) -> DecodeError:
    return DecodeError(detail)


def _folded(key: str) -> str:
    return key.replace("_", "").lower()


_field = lru_cache(_MAX_FIELDS)(_folded)
"""`_folded` for the names that our code asks for, a hundred of them for each registration."""


def _clean(text: str | None) -> str:
    return _SURROGATES.sub("\ufffd", text or "")
