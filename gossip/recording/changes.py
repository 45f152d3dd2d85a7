"""The changes of status in a record, which every later release can show without a run.

A change is stored as a map of the fields of `gossip.swim.evidence.Change`, without those that have
their default. Its probe is such a map too. A reader ignores the fields that it does not know.
"""

from dataclasses import fields
from enum import Enum
from typing import Any
lazy from collections.abc import Callable, Iterable, Mapping

from gossip.swim.evidence import Change, Probe, State, Tcp, Way
lazy from gossip.wire.address import Address

__all__ = ["read_change", "replace_texts", "store_change"]

_VOCABULARY = {"before", "after", "way", "tcp"}
"""Fields whose text is chosen by the core."""
_DEFAULTS = {kind: {one.name: one.default for one in fields(kind)} for kind in (Change, Probe)}


def store_change(change: Change | Probe) -> dict[str, object]:
    """Return the map of a change, or of its probe."""
    stored: dict[str, object] = {}
    for name, default in _DEFAULTS[type(change)].items():
        value = getattr(change, name)
        if value == default:
            continue
        if isinstance(value, Probe):
            value = store_change(value)
        elif isinstance(value, Enum):
            value = value.value
        stored[name] = value
    return stored


def replace_texts(value: Any, replace: Callable[[str, Any], Any], name: str = "") -> Any:
    """Replace all text and bytes in a stored change, but for the core's vocabulary.

    `replace` gets the ``Class.field`` and the value, as for a checkpoint.
    """
    match value:
        case dict():
            return {key: replace_texts(item, replace, key) for key, item in value.items()}
        case tuple():
            return tuple(replace_texts(item, replace, name) for item in value)
        case str() | bytes() if name not in _VOCABULARY:
            return replace(f"Change.{name}", value)
    return value


def read_change(stored: Any) -> Change | None:
    """Return a stored change, or None if it is malformed or has a state that this release lacks."""
    try:
        change = Change(**_converted(stored, _CHANGE_FIELDS))
    except TypeError, ValueError, OverflowError:
        return None
    return change if bool(change.announced) == bool(change.sent_from) else None


def _converted(stored: Any, converters: Mapping[str, Callable[[Any], object]]) -> dict[str, Any]:
    return {
        name: converters[name](value)
        for name, value in dict(stored).items()
        if name in converters and value is not None
    }


def _names(stored: Iterable[object]) -> tuple[str, ...]:
    return tuple(map(str, stored))


def _address(stored: Any) -> Address:
    host, port = stored
    return str(host), int(port)


def _probe(stored: Any) -> Probe:
    return Probe(**_converted(stored, _PROBE_FIELDS))


_PROBE_FIELDS: dict[str, Callable[[Any], object]] = {
    "seconds": float,
    "tcp": Tcp,
    "relays": _names,
    "nacks": _names,
}
_CHANGE_FIELDS: dict[str, Callable[[Any], object]] = {
    **dict.fromkeys(("number", "incarnation", "score", "mistakes"), int),
    **dict.fromkeys(("at", "stalled", "lasted"), float),
    **dict.fromkeys(("member", "source", "declared_by"), str),
    **dict.fromkeys(("heard", "early", "planned"), bool),
    **dict.fromkeys(("before", "after"), State),
    **dict.fromkeys(("accusers", "accused"), _names),
    **dict.fromkeys(("announced", "sent_from"), _address),
    "way": Way,
    "probe": _probe,
}
