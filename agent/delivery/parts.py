"""Names selected members in node filters, which every agent understands.

An event has about 400 bytes for filter and payload. A selection that needs more becomes several
events, its *parts*, and each member is named in one of them.
"""

import re
from dataclasses import replace
from typing import Any
lazy from collections.abc import Iterator, Sequence

from gossip.consul_events import EVENT_PREFIX, encode_event
from gossip.events import UserEvent
from gossip.handlers.ids import part_id
from gossip.patterns import MAX_PATTERN
lazy from gossip.consul_events import FiredEvent

__all__ = [
    "filter_for",
    "filter_room",
    "name_order",
    "named_by",
    "names_in",
    "node_filters",
    "part_id",
    "why_unnameable",
]

_NOBODY = "^$"
_SPECIAL = "\\.+*?()[]{}^$|"
"""The characters that Go's patterns need escaped. The backslash must come first."""
_NUMBER = re.compile("([0-9]{1,18})")
_LONGEST_TIME = 2**63 - 1


def name_order(name: str) -> tuple[list[str | int], str]:
    """The key that sorts names with their numbers by value: web-2 comes before web-10."""
    pieces: list[Any] = _NUMBER.split(name)
    pieces[1::2] = map(int, pieces[1::2])
    return pieces, name


def filter_room(event: FiredEvent, limit: int) -> int:
    """Return the bytes that this event's node filter may have, if `limit` holds for all of it."""
    body = encode_event(replace(event, node_filter="x" * MAX_PATTERN))
    size = len(UserEvent(_LONGEST_TIME, EVENT_PREFIX + event.name, body, coalesce=False).encode())
    return min(limit - size + MAX_PATTERN, MAX_PATTERN)


def why_unnameable(name: str, room: int) -> str:
    """Say why no filter of `room` bytes can name this member. Empty if one can."""
    if name.isascii() and 2 * len(name) + len(_NOBODY) <= room:  # even with every character escaped
        return ""
    try:
        is_long = len(filter_for([name]).encode()) > room
    except UnicodeEncodeError:
        return "its name is not UTF-8, so no filter matches it"
    return "its name and the payload do not fit in one event" if is_long else ""


def filter_for(names: Sequence[str]) -> str:
    """Return a pattern for exactly these names. Their common start and end stand in it once."""
    if len(names) < 2:
        return f"^{_quoted(names[0])}$" if names else _NOBODY
    start = _common_start(names)
    middles = [name.removeprefix(start) for name in names]
    if end := _common_end(middles):
        middles = [middle.removesuffix(end) for middle in middles]
    return f"^{_quoted(start)}(?:{_alternatives(middles)}){_quoted(end)}$"


def _alternatives(texts: list[str]) -> str:
    """Quote texts and join them with bars. That takes one pass, unless a text has a bar itself."""
    joined = "|".join(texts)
    if joined.count("|") < len(texts):
        return _quoted(joined, _SPECIAL.removesuffix("|"))
    return "|".join(map(_quoted, texts))


def _common_start(names: Sequence[str]) -> str:
    """Return the longest common prefix. In sorted order, the first and the last name differ soonest."""
    start = min(names)
    last = max(names)
    while not last.startswith(start):
        start = start[:-1]
    return start


def _common_end(names: Sequence[str]) -> str:
    """Return the longest common suffix. Most lists show after two names that they have none."""
    end = names[0]
    for name in names:
        while not name.endswith(end):
            end = end[1:]
        if not end:
            break
    return end


def named_by(pattern: str) -> str:
    """Return the name that `filter_for` was given alone."""
    return re.sub(r"\\(.)", r"\1", pattern[1:-1])


def names_in(pattern: str) -> list[str] | None:
    """Return the names that `filter_for` makes this pattern of, or None if there are no such names."""
    if pattern == _NOBODY:
        return []
    word = rf"(?:\\.|[^{re.escape(_SPECIAL)}])*+"
    found = re.fullmatch(rf"(?s)\^({word})(?:\(\?:({word}(?:\|{word})*+)\)({word}))?\$", pattern)
    if found is None:
        return None
    start, middles, end = found.groups("")
    quoted = (f"^{start}{middle}{end}$" for middle in re.findall(rf"(?s)({word})\|", f"{middles}|"))
    names = list(map(named_by, quoted))
    return names if filter_for(names) == pattern else None


def node_filters(names: Sequence[str], room: int) -> Iterator[str]:
    """Yield patterns of at most `room` bytes that match each name once. Each name must fit."""
    if not names:
        yield _NOBODY
    first = 0
    while first < len(names):
        fitting, too_many = 1, min(len(names) - first, room) + 1
        while too_many - fitting > 1:
            count = (fitting + too_many) // 2
            if len(filter_for(names[first : first + count]).encode()) <= room:
                fitting = count
            else:
                too_many = count
        yield filter_for(names[first : first + fitting])
        first += fitting


def _quoted(text: str, special: str = _SPECIAL) -> str:
    """Escape what is special in Go's patterns. `re.escape` would also spend a byte on each dash."""
    for character in special:
        if character in text:
            text = text.replace(character, "\\" + character)
    return text
